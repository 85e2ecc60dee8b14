// Repeats a step of a node's life, and fails its first call to the operating system, then a later one, and so on, until
// the step ends before the fault. Prints one line of JSON per fault. See sweep.slow.test.ts.

import assert from "node:assert/strict";
import { join } from "node:path";
import { startNode } from "../../../dist/embed/index.js";
import { processWide } from "../../../dist/embed/processWide.js";
import faults from "./faults.cjs";

const { root, step, code, first, stride } = JSON.parse(process.argv[2]);
const settings = { segmentBytes: 65_536, snapshotLogBytes: 65_536, trailingEntries: 0 };
let dataDir = join(root, "data");
let acknowledged = 0;
/** The owner is first. */
const nodes = [];
const errors = [];
const record = (error) => errors.push(error.message);

async function open() {
  // Makes the node attach, as it would in another process.
  processWide("nodes", () => new Map()).clear();
  const node = await startNode({ dataDir, settings, clerk: { timeoutMs: 30_000 } });
  nodes.push(node.on("error", record));
  await count();
}

async function count() {
  const sum = await nodes.at(-1).clerk.add("count", 1);
  if (sum <= acknowledged) process.nextTick(assert.fail, "an acknowledged write was lost");
  acknowledged = sum;
}

async function resize(size) {
  while (nodes.length > size) await nodes.pop().close().catch(record);
  while (nodes.length < size) await open();
}

const getSnapshotIndex = async () => (await nodes[0].status())[0].status?.snapshotIndex;

/** Writes until the node has taken a snapshot, which requires a new segment. */
async function write() {
  const before = await getSnapshotIndex();
  while ((await getSnapshotIndex()) === before) {
    // Fills the log without growing the state, so that each round has the same length.
    await nodes[0].clerk.putIfAbsent("count", "x".repeat(30_000));
    await count();
  }
}

async function idle() {
  faults.runIntervals();
  await nodes[0].metrics();
  await nodes[0].status();
}

async function takeOver() {
  await nodes.shift().close();
  await count();
}

/** The number of nodes that each step begins with, and the step. */
const [size, run] = {
  start: [0, open],
  write: [1, write],
  idle: [1, idle],
  attach: [1, open],
  takeover: [2, takeOver],
  close: [1, () => resize(0)],
}[step];

for (let position = first, hasFailed = true; hasFailed; position += stride) {
  await resize(size);
  if (step === "start") [dataDir, acknowledged] = [join(root, `${position}`), 0];
  faults.arm(position, code);
  await run().catch(record);
  hasFailed = faults.disarm();
  if (nodes.length > 0) await count().catch(record);
  const mayStop = code === "EIO" || /^(write|f\w*sync)$/.test(faults.getFailedCall());
  // A restart shows what is on disk, and the shutdown before it reports a failure in the background.
  if (errors.length > 0 || !hasFailed || mayStop) {
    await resize(0);
    await open();
    // A longer log takes more calls to recover, so a sweep that kept the store might never reach the last call.
    if (step === "takeover") {
      await resize(0);
      [dataDir, acknowledged] = [join(root, `${position}`), 0];
    }
  }
  if (hasFailed) console.log(JSON.stringify({ position, call: faults.getFailedCall(), errors }));
  else assert.deepEqual(errors, []);
  errors.length = 0;
}
await resize(0);
