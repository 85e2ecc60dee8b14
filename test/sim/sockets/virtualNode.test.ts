import net from "node:net";
import { expect, test } from "vitest";
import { tick } from "../../../lib/tick.js";
import { queueMicrotask } from "../../../lib/timers.js";
import { scheduler } from "../../../rpc/connection/threadScheduler.js";
import { Prng } from "../../support/prng.js";
import { VirtualClock } from "../../support/virtualClock.js";
import { reliableNetwork, SimNetwork } from "../network.js";
import { port, SimTcp, toHostName, type SimSocket } from "./simTcp.js";
import { VirtualNode } from "./virtualNode.js";

const waysToDefer: Record<string, (task: () => void) => unknown> = {
  "a timer": (task) => setTimeout(task, 1),
  "an immediate": (task) => setImmediate(task),
  "a nextTick callback": (task) => process.nextTick(task),
  "a microtask": (task) => queueMicrotask(task),
  "a promise's callback": (task) => Promise.resolve().then(task),
  "the rest of an async function": async (task) => {
    await Promise.resolve();
    task();
  },
  "a tick's work phase": (task) => tick.work(task),
  "a tick's flush phase": (task) => tick.flush(task),
  "a tick's late phase": (task) => tick.late(task),
  "a scheduler's job": (task) => scheduler.defer(task, "owner", 0),
  "a scheduler's next turn": (task) => scheduler.wait(task),
};

test.each(Object.entries(waysToDefer))(
  "a socket opened in %s belongs to the process that scheduled it",
  async (_, defer) => {
    const [clock, prng] = [new VirtualClock(), new Prng(1)];
    const links = { minMbits: 8, maxMbits: 8, latencyMs: 1, maxSocketBytes: 1e9 };
    const tcp = new SimTcp(clock, new SimNetwork(clock, prng, 3, reliableNetwork), prng, 3, links);
    tcp.listen({ endpoint: 2, run: (task) => task() }, () => {});
    const node = new VirtualNode(clock, tcp, prng);
    const enter = (endpoint: number): void =>
      node.enter({
        endpoint,
        run: (task) => {
          enter(endpoint);
          task();
        },
      });

    node.install();
    try {
      // A shared queue is started by its first task, so let another process go first.
      enter(1);
      defer(() => {});
      enter(0);
      const opened = new Promise<unknown>((resolve) =>
        defer(() => resolve(net.connect({ host: toHostName(2), port }))),
      );
      enter(1);
      while (node.settle() || clock.step(Infinity));
      expect(((await opened) as SimSocket).process.endpoint).toBe(0);
    } finally {
      node.uninstall();
    }
  },
);
