/**
 * Measures write downtime of a three-node cluster when its leader is killed, paused or partitioned under load, and
 * verifies that no acknowledged write is lost.
 */
import { parseArgs } from "node:util";
import { Clerk } from "mprpc-raft/clerk";
import { ProcessCluster } from "../test/support/processCluster.js";
import { NamespaceNetwork } from "../test/process/network/namespaceNetwork.js";
import { median } from "./median.js";
import { orUsage } from "./usage.js";

const signals = ["SIGKILL", "SIGTERM", "SIGSTOP", "VANISH"] as const;
const help = `usage: npm run bench -- failover [options]

  --signal S   fault to inject into the leader (SIGKILL): SIGKILL, SIGTERM, SIGSTOP, or VANISH (its
               host drops off the network without a FIN or RST). VANISH requires root;
               run it with: unshare --net npm run bench -- failover --signal VANISH
  --rounds N   number of failovers (10)
  --writers N  writes in flight (8)`;

const values = orUsage(help, () => {
  const parsed = parseArgs({
    options: {
      signal: { type: "string", default: "SIGKILL" },
      rounds: { type: "string", default: "10" },
      writers: { type: "string", default: "8" },
      help: { type: "boolean", short: "h", default: false },
    },
  });
  if (!signals.some((each) => each === parsed.values.signal))
    throw new Error(`--signal ${parsed.values.signal}: not one of ${signals.join(", ")}`);
  return parsed;
});
const { signal } = values;
const rounds = Number(values.rounds);
const writers = Number(values.writers);
/** Fault-free period before and after each fault. */
const baselineMs = 2_000;
/** Gaps that start more than this long after a fault are attributed to other causes, such as disk stalls. */
const beginsWithinMs = 100;

const network = signal === "VANISH" ? new NamespaceNetwork() : null;
const cluster = await (network
  ? ProcessCluster.create(3, ["insecure=true"], { network })
  : ProcessCluster.create(3));
cluster.startAll();
const clerk = new Clerk(cluster.nodes);
await clerk.put("warm", "up");

const load = { running: true };
/** Acknowledgment time of each append, in ms. */
const acknowledgedAt: number[] = [];

/** Sequentially appends numbered markers to this writer's key, and returns them. */
async function write(id: number): Promise<string[]> {
  const marks: string[] = [];
  while (load.running) {
    const mark = `${marks.length};`;
    await clerk.append(`key${id}`, mark);
    marks.push(mark);
    acknowledgedAt.push(performance.now());
  }
  return marks;
}

function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}

/** Returns the longest gap between acknowledgments that started before or shortly after `from`. */
function longestGap(from: number): number {
  let longest = 0;
  let i = acknowledgedAt.findLastIndex((at) => at < from) + 1;
  for (; i < acknowledgedAt.length; i++) {
    const before = acknowledgedAt[i - 1] ?? from;
    if (before > from + beginsWithinMs) break;
    longest = Math.max(longest, acknowledgedAt[i]! - before);
  }
  return longest;
}

interface Round {
  /** Baseline: the longest gap without a fault. */
  readonly baseline: number;
  readonly gap: number;
}

/** Stops a node and returns a function that restores it. */
function stopNode(node: number): () => Promise<void> {
  if (signal === "SIGSTOP") {
    cluster.pause(node);
    return async () => cluster.resume(node);
  }
  if (network !== null) {
    network.isolate(node);
    return async () => network.heal();
  }
  const ended = cluster.stop(node, signal as NodeJS.Signals);
  return async () => {
    await ended;
    cluster.start(node);
  };
}

async function stopLeader(): Promise<Round> {
  const begin = performance.now();
  await sleep(baselineMs);
  const baseline = longestGap(begin);
  const leader = await cluster.leader();
  const endedAt = performance.now();
  const revive = stopNode(leader);
  await sleep(baselineMs);
  const gap = longestGap(endedAt);
  await revive();
  await sleep(baselineMs);
  return { baseline, gap };
}

function range(gaps: readonly number[]): string {
  const [least, most] = [Math.min(...gaps), Math.max(...gaps)];
  return `${least.toFixed(1)} to ${most.toFixed(1)} ms, median ${median(gaps).toFixed(1)} ms`;
}

const writing = Promise.all(Array.from({ length: writers }, (_, id) => write(id)));
const results: Round[] = [];
for (let round = 1; round <= rounds; round++) {
  const result = await stopLeader();
  results.push(result);
  const shown = `${result.gap.toFixed(1)} ms, baseline ${result.baseline.toFixed(1)} ms`;
  process.stderr.write(`round ${round} of ${rounds}: ${shown}\n`);
}
load.running = false;
const written = await writing;
for (const [id, marks] of written.entries())
  if ((await clerk.getString(`key${id}`)) !== marks.join(""))
    throw new Error(`key${id} does not match the acknowledged appends`);

console.log(
  `longest gap between acknowledged writes (${writers} writers, gaps starting within ${beginsWithinMs} ms)`,
);
console.log(
  `  leader stopped by ${signal}, ${rounds} times: ${range(results.map((one) => one.gap))}`,
);
console.log(`  baseline without faults: ${range(results.map((one) => one.baseline))}`);
console.log(`  ${acknowledgedAt.length} acknowledged appends, each applied exactly once`);
await clerk.close();
await cluster.close();
