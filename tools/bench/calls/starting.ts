/** The elapsed time and memory of programs that start, from the spawn of the first process. */

import { execFile } from "node:child_process";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import path from "node:path";
import { promisify } from "node:util";
import { MiB } from "../../../lib/bytes.js";
import { freePorts } from "../../../lib/freePorts.js";
import { startProcess, stopProcess } from "../support/processes.js";
import { median } from "../support/results.js";
import { createOrder, orderSizes, type CallRow, type GroupOptions } from "./group.js";

const [clusterRuns, commandRuns, scriptRuns] = [3, 9, 7];
const loadPuts = 20_000;
const idleMs = 10_000;

/** Runs Node.js to its end, and returns the elapsed time and the output. */
async function run(...args: string[]): Promise<{ ms: number; output: string }> {
  const startedAt = performance.now();
  const { stdout } = await promisify(execFile)(process.execPath, args);
  return { ms: performance.now() - startedAt, output: stdout };
}

/** Starts the programs of one checkout, with their files in a temporary directory. */
class Programs {
  readonly dir = mkdtempSync(path.join(tmpdir(), "bench-starting-"));
  readonly cli: string;
  readonly #checkout: string;

  constructor(checkout: string) {
    this.#checkout = checkout;
    this.cli = path.join(checkout, "dist/cli/main.js");
  }

  createDir(): string {
    return mkdtempSync(path.join(this.dir, "run-"));
  }

  /** Writes an ES module that starts a node, in a new directory, and then runs `body`. */
  writeScript(body: string, options: object = {}): string {
    const dir = this.createDir();
    const entryPoint = path.join(this.#checkout, "dist/cjs/embed/index.js");
    const lines = [
      `import { startNode } from ${JSON.stringify(entryPoint)};`,
      `const node = await startNode(${JSON.stringify({ dataDir: path.join(dir, "data"), ...options })});`,
      body,
    ];
    writeFileSync(path.join(dir, "main.mjs"), lines.join("\n"));
    return path.join(dir, "main.mjs");
  }

  /** Returns the time until each of three new processes has put a key. */
  async timeEmbeddedCluster(): Promise<number> {
    const peers = (await freePorts(3)).map((port) => `127.0.0.1:${port}`);
    const secret = randomBytes(32).toString("hex");
    const body = 'await node.clerk.put("key", "value"); console.log("done");';
    const scripts = peers.map((address) => this.writeScript(body, { address, peers, secret }));
    const startedAt = performance.now();
    const children = scripts.map((script) => startProcess([process.execPath, script]));
    await Promise.all(children.map((child) => once(child.stdout!, "data")));
    const ms = performance.now() - startedAt;
    await Promise.all(children.map((child) => stopProcess(child)));
    return ms;
  }

  /** Starts three new servers, and calls `use` with the time until `kv put` has succeeded. */
  async withServers<T>(use: (ms: number, file: string) => T | Promise<T>): Promise<T> {
    const dir = this.createDir();
    const file = path.join(dir, "nodes.conf");
    const ports = await freePorts(3);
    const lines = ports.map((port, id) => `node${id}ip=127.0.0.1\nnode${id}port=${port}\n`);
    writeFileSync(file, lines.join(""));
    const server = [process.execPath, this.cli, "server", "-f", file, "--data-dir", dir];
    const startedAt = performance.now();
    const children = ports.map((_, id) =>
      startProcess([...server, "-i", `${id}`, "--set", "adminPort=0"]),
    );
    try {
      await run(this.cli, "kv", "put", "key", "value", "-f", file);
      return await use(performance.now() - startedAt, file);
    } finally {
      await Promise.all(children.map((child) => stopProcess(child)));
    }
  }
}

export async function* measure(options: GroupOptions): AsyncIterable<CallRow> {
  const programs = new Programs(options.checkout);
  try {
    yield* measureClusters(programs, options);
    yield* measureCommands(programs, options);
    yield* measureScript(programs, options);
    yield* measureLoad(programs, options);
  } finally {
    rmSync(programs.dir, { recursive: true });
  }
}

async function repeat<T>(count: number, task: () => Promise<T>): Promise<T[]> {
  const results: T[] = [];
  while (results.length < count) results.push(await task());
  return results;
}

async function* measureClusters(programs: Programs, { scale, isSelected }: GroupOptions) {
  const starts = {
    "three new embedded nodes, until the first put": () => programs.timeEmbeddedCluster(),
    "three new nodes from nodes.conf, until the first put": () => programs.withServers((ms) => ms),
  };
  for (const [name, start] of Object.entries(starts))
    if (isSelected(name))
      yield { name, unit: "ms", cost: median(await repeat(clusterRuns * scale, start)) } as const;
}

async function* measureCommands(programs: Programs, { scale, isSelected }: GroupOptions) {
  const time = async (...args: string[]): Promise<number> =>
    median((await repeat(commandRuns * scale, () => run(...args))).map(({ ms }) => ms));
  const commands = {
    "--version": () => time(programs.cli, "--version"),
    "kv get": () =>
      programs.withServers((_, file) => time(programs.cli, "kv", "get", "key", "-f", file)),
  };
  const empty = path.join(programs.dir, "empty.mjs");
  writeFileSync(empty, "");
  for (const [name, start] of Object.entries(commands)) {
    if (!isSelected(name)) continue;
    const reference = { name: "an empty script", cost: await time(empty) };
    yield { name, unit: "ms", cost: await start(), reference } as const;
  }
}

async function* measureScript(programs: Programs, { scale, isSelected }: GroupOptions) {
  const [timeName, memoryName] = ["a script with startNode", "a script with startNode, memory"];
  if (!isSelected(memoryName)) return;
  const script = programs.writeScript(`
    await node.clerk.put("key", "value");
    console.log(process.memoryUsage.rss());
    await node.close();`);
  // The first run creates the store.
  await run(script);
  const runs = await repeat(scriptRuns * scale, () => run(script));
  const bytes = median(runs.map(({ output }) => Number(output)));
  if (isSelected(timeName))
    yield { name: timeName, unit: "ms", cost: median(runs.map(({ ms }) => ms)) } as const;
  yield { name: memoryName, unit: "MiB", cost: bytes / MiB } as const;
}

async function* measureLoad(programs: Programs, { scale, isSelected }: GroupOptions) {
  const names = ["memory right after a load", "memory ten seconds after a load"];
  if (!names.some(isSelected)) return;
  const script = programs.writeScript(`
    const value = ${JSON.stringify(JSON.stringify(createOrder(orderSizes["300 B"])))};
    let count = 0;
    const put = async () => {
      while (count++ < ${loadPuts * scale}) await node.clerk.put("orders/" + count, value);
    };
    await Promise.all(Array.from({ length: 64 }, put));
    const loaded = process.memoryUsage.rss();
    await new Promise((resolve) => setTimeout(resolve, ${idleMs * Math.min(scale, 1)}));
    console.log(JSON.stringify([loaded, process.memoryUsage.rss()]));
    await node.close();`);
  const bytes = JSON.parse((await run(script)).output) as number[];
  for (const [at, name] of names.entries())
    if (isSelected(name)) yield { name, unit: "MiB", cost: bytes[at]! / MiB } as const;
}
