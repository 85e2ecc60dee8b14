/**
 * Compares single-client put throughput with a minimal replicated write across three Node.js processes. The latter is
 * an upper bound for sequential write workloads, such as lock and unlock.
 */
import { fork, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import { connect } from "node:net";
import { tmpdir } from "node:os";
import path from "node:path";
import { closedLoop, type Operation } from "../kv/load.js";
import { MprpcCluster } from "../kv/mprpcCluster.js";
import { whole } from "../kv/report.js";
import { markdownTable } from "../markdown.js";
import { median } from "../median.js";

const value = Buffer.alloc(256, 7);
const rounds = 9;
const times = { warmUpMs: 100, measureMs: 1_000 };
const warmUp = { warmUpMs: 5_000, measureMs: 1 };

const directory = await mkdtemp(path.join(tmpdir(), "floor-"));
const children: ChildProcess[] = [];

/** Returns the node's port. */
async function startBareNode(...followers: number[]): Promise<number> {
  const args = [path.join(directory, `log${children.length}`), value.length, ...followers];
  const child = fork(new URL("bareNode.js", import.meta.url), args.map(String));
  children.push(child);
  const [port] = (await once(child, "message")) as [number];
  return port;
}

const port = await startBareNode(await startBareNode(), await startBareNode());
const socket = connect({ host: "127.0.0.1", port, noDelay: true });
let onReply = (): void => {};
socket.on("data", () => onReply());
const bareWrite: Operation = () =>
  new Promise<void>((resolve) => {
    onReply = resolve;
    socket.write(value);
  });

const cluster = new MprpcCluster(3);
await cluster.start();
const [clerk] = await cluster.connect(1);
const put: Operation = () => clerk!.put("key", value);
await closedLoop(put, 64, warmUp);
await closedLoop(put, 1, warmUp);
await closedLoop(bareWrite, 1, warmUp);

const bareRates: number[] = [];
const putRates: number[] = [];
for (let round = 0; round < rounds; round++) {
  bareRates.push((await closedLoop(bareWrite, 1, times)).opsPerSecond);
  putRates.push((await closedLoop(put, 1, times)).opsPerSecond);
}

await clerk!.close();
await cluster.stop();
for (const child of children.toReversed()) {
  child.kill("SIGKILL");
  await once(child, "exit");
}
socket.destroy();
await rm(directory, { recursive: true });

const row = (name: string, rates: readonly number[]): string[] => [
  name,
  whole(median(rates)),
  `${whole(Math.min(...rates))} to ${whole(Math.max(...rates))}`,
  `${(median(rates) / median(bareRates)).toFixed(2)}x`,
];
const head = ["sequential writes", "writes/s", "range across rounds", "ratio"];
console.log(
  markdownTable([head, row("bare sockets and syncs", bareRates), row("mprpc-raft", putRates)], 1),
);
