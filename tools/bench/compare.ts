/**
 * Compares this checkout with another, such as a worktree of an earlier commit. Machine speed drifts from minute to
 * minute, so both run side by side and alternate in slices of tens of milliseconds. Speed also depends on core
 * placement, so all processes are restarted several times.
 */

import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import path from "node:path";
import { parseArgs } from "node:util";
import type * as ClerkModule from "mprpc-raft/clerk";
import type * as RpcModule from "mprpc-raft/rpc";
import type * as ServicesModule from "mprpc-raft/rpc/services";
import { keys, runAll } from "./support/load.js";
import { retry } from "./support/processes.js";
import { median } from "./support/results.js";
import { orUsage } from "./support/usage.js";

const help = `usage: npm run bench -- compare --with DIR [options]

  --with DIR     another checkout of this project, in which npm ci has run
  --work LIST    workloads and their calls in flight: put, get, or rpc (calls to a
                 service without the store)
                 (put:1,put:16,put:64,put:256,get:1,get:16,get:64,get:256,rpc:1,rpc:64,rpc:256)
  --starts N     number of times all processes are started (6)
  --seconds N    duration of each workload per start (10)
  --value BYTES  value size (256)
  --watch        watch all keys, in this checkout only`;

const values = orUsage(help, () => {
  const parsed = parseArgs({
    options: {
      with: { type: "string", default: "" },
      work: {
        type: "string",
        default: "put:1,put:16,put:64,put:256,get:1,get:16,get:64,get:256,rpc:1,rpc:64,rpc:256",
      },
      starts: { type: "string", default: "6" },
      seconds: { type: "string", default: "10" },
      value: { type: "string", default: "256" },
      watch: { type: "boolean", default: false },
      help: { type: "boolean", short: "h", default: false },
    },
  });
  if (parsed.values.with === "" && !parsed.values.help)
    throw new Error("missing required option --with DIR");
  return parsed;
});
const workloads = values.work.split(",");
const value = Buffer.alloc(Number(values.value), 7);
const tickMs = 30;
const warmUpMs = 1_000;
/** JIT warm-up time for a freshly started node. */
const nodesWarmUpMs = 20_000;

type Call = (n: number) => Promise<unknown>;

interface Side {
  readonly calls: Readonly<Record<string, Call>>;
  stop(): Promise<void>;
}

/** Starts the cluster, the Clerk and the RPC layer of one checkout. */
async function start(checkout: string, isWatched = false): Promise<Side> {
  const part = (file: string): string => path.resolve(checkout, "dist", file);
  const { Clerk } = (await import(part("clerk/index.js"))) as typeof ClerkModule;
  const { MprpcChannel, RpcProvider } = (await import(part("rpc/index.js"))) as typeof RpcModule;
  const { Health_Stub, HealthService } = (await import(
    part("rpc/services/index.js")
  )) as typeof ServicesModule;

  const directory = await mkdtemp(path.join(tmpdir(), "compare-"));
  const nodesFile = path.join(directory, "nodes.conf");
  const args = ["-n", "3", "-f", nodesFile, "--data-dir", directory, "--log-level", "error"];
  const launcher = spawn(process.execPath, [part("kvserver/main.js"), ...args], {
    stdio: ["ignore", "ignore", "inherit"],
  });
  // Retry until the launcher has written the config file.
  const clerk = await retry(async () => new Clerk(nodesFile));
  await runAll(keys.length, (n) => clerk.put(keys[n]!, value));
  // The watch fails when the Clerk is closed.
  if (isWatched) takeAll(clerk.watchRange(undefined, { resets: true })).catch(() => {});

  const provider = new RpcProvider();
  provider.notifyService(new HealthService());
  const channel = new MprpcChannel(await provider.run("127.0.0.1", 0));
  const health = new Health_Stub(channel);
  return {
    calls: {
      put: (n) => clerk.put(keys[n % keys.length]!, value),
      get: (n) => clerk.get(keys[n % keys.length]!),
      rpc: () => health.Check({}),
    },
    async stop() {
      await clerk.close();
      channel.close();
      await provider.close();
      launcher.kill("SIGTERM");
      await once(launcher, "exit");
      await rm(directory, { recursive: true, force: true });
    },
  };
}

async function takeAll(events: AsyncIterator<unknown>): Promise<void> {
  while ((await events.next()).done !== true);
}

/** Measures calls per second for `ms`, with `count` calls in flight. */
async function rate(call: Call, count: number, ms: number): Promise<number> {
  let done = 0;
  const began = performance.now();
  const one = async (): Promise<void> => {
    while (performance.now() < began + ms) await call(done++);
  };
  await Promise.all(Array.from({ length: count }, one));
  return (done / (performance.now() - began)) * 1000;
}

/** Returns the median throughput ratio of this checkout to the other, over alternating time slices. */
async function compare(ours: Call, other: Call, count: number): Promise<number> {
  await rate(ours, count, warmUpMs);
  await rate(other, count, warmUpMs);
  const ratios: number[] = [];
  const end = performance.now() + Number(values.seconds) * 1000;
  while (performance.now() < end) {
    const oursFirst = Math.random() < 0.5;
    const first = await rate(oursFirst ? ours : other, count, tickMs);
    const second = await rate(oursFirst ? other : ours, count, tickMs);
    ratios.push(oursFirst ? first / second : second / first);
  }
  return median(ratios);
}

const results = new Map<string, number[]>(workloads.map((work) => [work, []]));
for (let i = 0; i < Number(values.starts); i++) {
  const [ours, other] = [await start(".", values.watch), await start(values.with)];
  for (const name of ["put", "get"])
    await Promise.all([ours, other].map(({ calls }) => rate(calls[name]!, 256, nodesWarmUpMs / 2)));
  for (const work of workloads) {
    const [name = "", count] = work.split(":");
    const call = ours.calls[name];
    if (call === undefined) throw new Error(`--work ${work}: must be put, get or rpc`);
    results.get(work)!.push(await compare(call, other.calls[name]!, Number(count ?? 1)));
  }
  await Promise.all([ours.stop(), other.stop()]);
}
console.table(
  [...results].map(([work, ratios]) => ({
    "workload:in flight": work,
    "this / other": median(ratios).toFixed(3),
    "range across starts": `${Math.min(...ratios).toFixed(2)} to ${Math.max(...ratios).toFixed(2)}`,
  })),
);
process.exit(0);
