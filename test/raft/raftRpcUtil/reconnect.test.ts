import { createServer } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { expect, onTestFinished, test } from "vitest";
import { RaftRpcUtil } from "../../../raft/raftRpcUtil/index.js";
import { eventually } from "../../support/eventually.js";
import { listenOnLoopback } from "../../support/listen.js";

test("backs off while a proxy accepts and closes each connection, and still detects a closed port", async () => {
  let accepted = 0;
  const proxy = createServer((socket) => {
    accepted++;
    socket.destroy();
  });
  onTestFinished(() => void proxy.close());
  const port = await listenOnLoopback(proxy);
  const startedMs = performance.now();
  const peer = new RaftRpcUtil({ host: "127.0.0.1", port });
  onTestFinished(() => peer.close());
  let isDown = false;
  peer.onDown = () => (isDown = true);
  await eventually("several attempts", async () => accepted > 6);
  await sleep(500);
  // Each of the two connections doubles its delay up to one second. A stall of this process may restart that.
  expect(accepted).toBeLessThan(30 * Math.ceil((performance.now() - startedMs) / 1000));
  proxy.close();
  await eventually("ECONNREFUSED", async () => isDown);
});
