import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdir, mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import path from "node:path";
import { createInterface } from "node:readline";
import { afterAll, beforeAll, expect, it } from "vitest";
import { freePorts } from "../support/freePorts.js";
import { startTestCluster } from "../../testing/index.js";
import { mprpcScript, root } from "../support/processCluster.js";
import { eventually, waitTimeoutMs } from "../support/eventually.js";
import { startProcesses } from "../support/fixtures.js";
import { execute, Subprocess } from "../support/subprocess.js";

/** Runs the code of README.md and of some guides; only ports and paths differ. */

let dir: string;
let readme: string;
/** The two parts of docs/guides/rpc.md, each of which is a program. */
let rpcTutorial: string;
let rpcGuide: string;

beforeAll(async () => {
  readme = await readFile(path.join(root, "README.md"), "utf8");
  const page = await readFile(path.join(root, "docs/guides/rpc.md"), "utf8");
  [rpcTutorial = "", rpcGuide = ""] = page.split("\n## Implementing a service\n");
  // Inside the package, so that `mprpc-raft/...` can be imported as in a project that depends on it.
  await mkdir(path.join(root, "build"), { recursive: true });
  dir = await mkdtemp(path.join(root, "build", "readme-"));
});

afterAll(() => rm(dir, { recursive: true, force: true }));

/** The code block of `language` after the heading. */
function snippet(heading: string, language: string): string {
  const section = readme.slice(readme.indexOf(`## ${heading}`));
  const start = section.indexOf(`\`\`\`${language}\n`) + language.length + 4;
  return section.slice(start, section.indexOf("```", start));
}

/** Concatenates all `language` code blocks of a page. */
function blocks(page: string, language: string): string {
  const found = page.matchAll(new RegExp(`^\`\`\`${language}\n(.*?)^\`\`\`$`, "gms"));
  return [...found].map(([, block]) => block).join("");
}

async function generate(name: string, proto: string): Promise<void> {
  await writeFile(path.join(dir, name), proto);
  await execute(process.execPath, [mprpcScript, "gen", "--out", "gen", name], { cwd: dir });
}

/** Compiles files with the options given in the RPC tutorial. */
async function compile(...files: string[]): Promise<void> {
  const [, options] = /^npx tsc (.*?) \S+\.ts/m.exec(rpcTutorial)!;
  const compiler = path.join(root, "node_modules/typescript/bin/tsc");
  // A parent directory has a tsconfig.json, as a user's project might.
  await execute(process.execPath, [compiler, ...options!.split(" "), ...files], { cwd: dir });
}

async function runTyped(code: string): Promise<string> {
  await writeFile(path.join(dir, "typed.ts"), code);
  await compile("typed.ts");
  return run(await readFile(path.join(dir, "typed.js"), "utf8"));
}

async function run(code: string, env = process.env): Promise<string> {
  const file = path.join(dir, "snippet.mjs");
  await writeFile(file, code);
  return (await execute(process.execPath, [file], { cwd: dir, env, timeout: waitTimeoutMs }))
    .stdout;
}

it("the Clerk", async () => {
  const cluster = await startProcesses(1);
  const code = snippet("The Clerk", "ts").replace("config/nodes.conf", cluster.nodesFile);
  expect(await runTyped(code)).toBe("true\n1 Grace\n2 Barbara\nreset\n");
});

it("the RPC tutorial", async () => {
  const [port] = await freePorts(1);
  const [server, client] = [...rpcTutorial.matchAll(/^```ts\n(.*?)^```$/gms)].map(([, code]) =>
    code!.replace("7788", `${port}`),
  );
  await generate("echo.proto", blocks(rpcTutorial, "proto"));
  await writeFile(path.join(dir, "server.ts"), server!);
  await writeFile(path.join(dir, "client.ts"), client!);
  await compile("server.ts", "client.ts");

  const running = spawn(process.execPath, ["server.js"], { cwd: dir });
  const [line] = (await once(createInterface(running.stdout), "line")) as [string];
  expect(line).toBe(`listening on 127.0.0.1:${port}`);
  const called = await execute(process.execPath, ["client.js"], {
    cwd: dir,
    timeout: waitTimeoutMs,
  });
  expect(called).toEqual({ stdout: "hello!\na\nb\nc\n", stderr: "" });
  const commands = [...rpcTutorial.matchAll(/^npx mprpc call 127.0.0.1:7788 (.*)$/gm)];
  const outputs = commands.map(([, words]) => callByHand(port!, words!));
  expect(await Promise.all(outputs)).toEqual([
    expect.stringContaining("demo.Echo\n"),
    expect.stringContaining("rpc Spell(demo.Text) returns (stream demo.Text);\n"),
    '{"text":"hello!"}\n',
  ]);
  running.kill("SIGINT");
  expect(await once(running, "exit")).toEqual([0, null]);
});

async function callByHand(port: number, words: string): Promise<string> {
  const args = words.split(" ").map((word) => word.replaceAll("'", ""));
  const command = [mprpcScript, "call", `127.0.0.1:${port}`, ...args];
  return (await execute(process.execPath, command, { timeout: waitTimeoutMs })).stdout;
}

it("the three instances of the quick start share a counter and a lock", async () => {
  const ports = await freePorts(3);
  const code = snippet("Quick start", "js")
    .replaceAll(/:710(\d)/g, (_, id: string) => `:${ports[Number(id)]}`)
    .replace("7200 + id", `[${(await freePorts(3)).join()}][id]`);
  await writeFile(path.join(dir, "app.mjs"), code);
  const env = { ...process.env, SECRET: "secret".repeat(3) };
  const instances = ports.map((_, id) => new Subprocess(["app.mjs", `${id}`], { cwd: dir, env }));

  await Promise.all(instances.map((instance) => instance.prints("the counter is")));
  const output = (): string => instances.map(({ out }) => out).join("");
  expect(
    output()
      .match(/(?<=the counter is )\d+/g)!
      .sort(),
  ).toEqual(["1", "2", "3"]);
  await eventually("an instance to hold the lock", async () => output().includes("holds the lock"));
});

it("the first program in docs/guides/embedding.md runs, and the second compiles", async () => {
  const page = await readFile(path.join(root, "docs/guides/embedding.md"), "utf8");
  const [alone, cluster] = page.split("\n## Growing to three instances\n");
  const code = blocks(alone!, "ts").replace(`"data"`, `"alone"`);
  expect(await runTyped(code)).toBe(blocks(alone!, "text"));
  await writeFile(path.join(dir, "cluster.ts"), blocks(cluster!, "ts"));
  await compile("cluster.ts");
});

it("the code in docs/guides/state-machines.md prints the documented output", async () => {
  const page = await readFile(path.join(root, "docs/guides/state-machines.md"), "utf8");
  expect(await runTyped(blocks(page, "ts"))).toBe(blocks(page, "text"));
});

it("the Raft class", async () => {
  const [port] = await freePorts(1);
  const page = await readFile(path.join(root, "docs/guides/raft.md"), "utf8");
  const code = blocks(page, "ts").replace("7101", `${port}`);
  expect(await runTyped(code)).toBe("entry 2: 42\n");
});

it.each(["rpc", "grpc"])(
  "the code in docs/guides/%s.md prints the documented output",
  async (name) => {
    const file = path.join(root, `docs/guides/${name}.md`);
    const page = name === "rpc" ? rpcGuide : await readFile(file, "utf8");
    await generate("shop.proto", blocks(page, "proto"));
    expect(await run(blocks(page, "js"))).toBe(blocks(page, "text"));
  },
);

it.each(["data-model", "locks"])("the code in docs/guides/%s.md runs", async (name) => {
  await using cluster = await startTestCluster();
  const page = await readFile(path.join(root, `docs/guides/${name}.md`), "utf8");
  const nodes = cluster.nodes.map(({ host, port }) => `${host}:${port}`).join();
  const code = blocks(page, "ts").replace("config/nodes.conf", nodes);
  expect(await runTyped(code)).toBe(blocks(page, "text"));
});

it("the code in docs/guides/adapters.md runs", async () => {
  await using cluster = await startTestCluster({ nodes: 1 });
  const page = await readFile(path.join(root, "docs/guides/adapters.md"), "utf8");
  const { host, port } = cluster.nodes[0]!;
  const code = blocks(page, "js").replace("config/nodes.conf", `${host}:${port}`);
  expect(await run(code, { ...process.env, COOKIE_SECRET: "secret" })).toBe(blocks(page, "text"));
});
