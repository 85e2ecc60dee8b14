/**
 * Measures write downtime while the nodes of a cluster are replaced under load, and verifies that no acknowledged write
 * is lost.
 */
import { parseArgs } from "node:util";
import { ProcessCluster } from "../test/support/processCluster.js";
import { Appenders } from "../test/support/backgroundLoad.js";
import { median } from "./median.js";
import { orUsage } from "./usage.js";
import { replaceNode, settledVoters } from "../test/support/clusterCalls.js";

const help = `usage: npm run bench -- members [options]

  --rounds N   number of times each of the three nodes is replaced (3)
  --writers N  writes in flight (8)`;

const values = orUsage(help, () =>
  parseArgs({
    options: {
      rounds: { type: "string", default: "3" },
      writers: { type: "string", default: "8" },
      help: { type: "boolean", short: "h", default: false },
    },
  }),
);
/** Duration of the baseline period without membership changes. */
const baselineMs = 3_000;

const cluster = await ProcessCluster.create(3);
cluster.startAll();
const clerk = cluster.client;
await clerk.put("warm", "up");
const appenders = new Appenders(clerk, Number(values.writers));

const baseline: number[] = [];
const pauses: number[] = [];
for (let round = 1; round <= Number(values.rounds); round++) {
  for (const id of await settledVoters(cluster)) {
    const baselineFrom = performance.now();
    await new Promise((resolve) => setTimeout(resolve, baselineMs));
    baseline.push(appenders.longestPause(baselineFrom));
    const from = performance.now();
    await replaceNode(cluster, id);
    pauses.push(appenders.longestPause(from));
    const seconds = ((performance.now() - from) / 1_000).toFixed(1);
    process.stderr.write(
      `round ${round}: node ${id} replaced in ${seconds} s, longest pause ${pauses.at(-1)!.toFixed(1)} ms, baseline ${baseline.at(-1)!.toFixed(1)} ms\n`,
    );
  }
}
await appenders.finish();

function range(times: readonly number[]): string {
  const [least, most] = [Math.min(...times), Math.max(...times)];
  return `${least.toFixed(1)} to ${most.toFixed(1)} ms, median ${median(times).toFixed(1)} ms`;
}

console.log(`longest gap between acknowledged writes (${values.writers} writers)`);
console.log(`  while a node is replaced, ${pauses.length} times: ${range(pauses)}`);
console.log(`  baseline without changes: ${range(baseline)}`);
console.log(`  ${appenders.acknowledgedAt.length} acknowledged appends, each applied exactly once`);
await cluster.close();
