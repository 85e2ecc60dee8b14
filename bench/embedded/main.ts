/** Measures what an embedded node adds to an application, and how the cluster performs while the applications block. */
import { fork } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import path from "node:path";
import { parseArgs } from "node:util";
import type { StartNodeOptions } from "mprpc-raft";
import { Clerk } from "mprpc-raft/clerk";
import { freePorts } from "../../lib/freePorts.js";
import { markdownTable } from "../markdown.js";
import { LatencyHistogram } from "../rpc/latencyHistogram.js";
import { orUsage } from "../usage.js";
import type { steps } from "./application.js";

const help = `usage: npm run bench -- embedded [options]

  --seconds N  duration of each measurement (10)
  --writers N  puts in flight, from a client in another process than the applications (8)`;

const values = orUsage(help, () =>
  parseArgs({
    options: {
      seconds: { type: "string", default: "10" },
      writers: { type: "string", default: "8" },
      help: { type: "boolean", short: "h", default: false },
    },
  }),
);
const ms = 1000 * Number(values.seconds);
const secret = "the secret of the benchmark";
const blocking = { ms, blockMs: 1_000, periodMs: 1_300 };

type Steps = typeof steps;
type Application = <Step extends keyof Steps>(
  step: Step,
  ...input: Parameters<Steps[Step]>
) => Promise<Awaited<ReturnType<Steps[Step]>>>;

async function forkApplication(): Promise<Application> {
  const child = fork(new URL("application.js", import.meta.url));
  process.on("exit", () => child.kill());
  child.on("exit", (code) => code === 0 || process.exit(1));
  await once(child, "message");
  return async (step, ...[input]) => {
    child.send({ step, input });
    return (await once(child, "message"))[0] as never;
  };
}

const footprint = [["", "started, ms", "ready, ms", "idle CPU, %", "added RSS, MiB"]];

/** Starts one application per entry, all at once, and records the worst figures among them. */
async function measureStart(
  name: string,
  all: readonly StartNodeOptions[],
): Promise<Application[]> {
  const applications = await Promise.all(all.map(forkApplication));
  const starts = await Promise.all(applications.map((run, at) => run("start", all[at]!)));
  const idles = await Promise.all(applications.map((run) => run("idle", ms)));
  footprint.push([
    name,
    Math.max(...starts.map(({ startedMs }) => startedMs)).toFixed(0),
    Math.max(...starts.map(({ readyMs }) => readyMs)).toFixed(0),
    Math.max(...idles.map(({ cpuPercent }) => cpuPercent)).toFixed(2),
    Math.max(...idles.map(({ addedMiB }) => addedMiB)).toFixed(1),
  ]);
  return applications;
}

async function measurePuts(clerk: Clerk): Promise<string[]> {
  const latencies = new LatencyHistogram();
  const until = performance.now() + ms;
  let count = 0;
  const write = async (writer: number): Promise<void> => {
    for (let now = performance.now(); now < until; now = performance.now()) {
      await clerk.put(`key${writer}`, "value");
      latencies.add(1000 * (performance.now() - now));
      count++;
    }
  };
  await Promise.all(Array.from({ length: Number(values.writers) }, (_, writer) => write(writer)));
  return [((1000 * count) / ms).toFixed(0), (latencies.percentile(0.99) / 1000).toFixed(1)];
}

const root = await mkdtemp(path.join(tmpdir(), "mprpc-embedded-"));
try {
  const [single] = await measureStart("single node", [{ dataDir: path.join(root, "single") }]);
  await single!("close");

  const peers = (await freePorts(3)).map((port) => `127.0.0.1:${port}`);
  const all = peers.map((address, at) => ({
    dataDir: path.join(root, `${at}`),
    address,
    peers,
    secret,
  }));
  const applications = await measureStart("three new nodes", all);
  await applications.pop()!("close");
  applications.push(...(await measureStart("restart of one of three", all.slice(-1))));
  console.log(`${markdownTable(footprint, 1)}\n`);

  const clerk = new Clerk(peers, { secret });
  const idle = await measurePuts(clerk);
  const blocks = Promise.all(applications.map((run) => run("block", blocking)));
  const blocked = await measurePuts(clerk);
  const changes = Math.max(...(await blocks).map(({ leaderChanges }) => leaderChanges));
  const rows = [
    ["applications", "puts/s", "p99, ms", "leader events"],
    ["idle", ...idle, ""],
    ["blocked for 1 s of every 1.3 s", ...blocked, String(changes)],
  ];
  console.log(markdownTable(rows, 1));
  await clerk.close();
  for (const run of applications) await run("close");
} finally {
  await rm(root, { recursive: true, force: true });
}
