import net from "node:net";
import { expect, test } from "vitest";
import { Prng } from "../../support/prng.js";
import { VirtualClock } from "../../support/virtualClock.js";
import { reliableNetwork, SimNetwork } from "../network.js";
import { port, SimTcp, toHostName, type SimProcess, type SimSocket } from "./simTcp.js";
import { VirtualNode } from "./virtualNode.js";

test("a socket opened in a tick belongs to the process that scheduled the tick", async () => {
  const [clock, prng] = [new VirtualClock(), new Prng(1)];
  const links = { minMbits: 8, maxMbits: 8, latencyMs: 1, maxSocketBytes: 1e9 };
  const tcp = new SimTcp(clock, new SimNetwork(clock, prng, 3, reliableNetwork), prng, 3, links);
  const node = new VirtualNode(clock, tcp, prng);
  const enter = (endpoint: number): void =>
    node.enter({ endpoint, run: (task) => task() } satisfies SimProcess);

  node.install();
  try {
    enter(0);
    const opened = new Promise<unknown>((resolve) =>
      process.nextTick(() => resolve(net.connect({ host: toHostName(2), port }))),
    );
    enter(1);
    expect(((await opened) as SimSocket).process.endpoint).toBe(0);
  } finally {
    node.uninstall();
  }
});
