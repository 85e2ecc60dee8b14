/** One application instance of the benchmark. It runs the steps that its parent sends, and replies with the results. */
import { setTimeout as sleep } from "node:timers/promises";
import type { EmbeddedNode, StartNodeOptions } from "mprpc-raft";

let node: EmbeddedNode;
const rssBefore = process.memoryUsage.rss();

export const steps = {
  /** Both times include loading the package. */
  async start(options: StartNodeOptions): Promise<{ startedMs: number; readyMs: number }> {
    const began = performance.now();
    const { startNode } = await import("mprpc-raft");
    node = await startNode(options);
    const startedMs = performance.now() - began;
    await node.ready();
    return { startedMs, readyMs: performance.now() - began };
  },

  async idle(ms: number): Promise<{ cpuPercent: number; addedMiB: number }> {
    await node.clerk.put("warm", "up");
    // Leave out the compilation and the garbage collection that follow the start.
    await sleep(ms);
    const before = process.cpuUsage();
    await sleep(ms);
    const { user, system } = process.cpuUsage(before);
    const addedMiB = (process.memoryUsage.rss() - rssBefore) / 2 ** 20;
    return { cpuPercent: (user + system) / 10 / ms, addedMiB };
  },

  /** Blocks the event loop periodically for `ms`, as a busy application does. It sleeps, to leave the CPU to the nodes. */
  async block({ ms, blockMs, periodMs }: { ms: number; blockMs: number; periodMs: number }) {
    const cell = new Int32Array(new SharedArrayBuffer(4));
    let leaderChanges = 0;
    node.on("leader", () => leaderChanges++);
    for (const until = performance.now() + ms; performance.now() < until;) {
      Atomics.wait(cell, 0, 0, blockMs);
      await sleep(periodMs - blockMs);
    }
    return { leaderChanges };
  },

  async close(): Promise<null> {
    await node.close();
    setImmediate(() => process.disconnect());
    return null;
  },
};

process.on("message", ({ step, input }: { step: keyof typeof steps; input: never }) => {
  void steps[step](input).then((result) => process.send!(result));
});
process.send!(null);
