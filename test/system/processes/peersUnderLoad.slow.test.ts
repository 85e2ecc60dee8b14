/** Client load must not starve peer-to-peer traffic. */

import { connect, type Socket } from "node:net";
import { expect, it, onTestFinished } from "vitest";
import type { Clerk } from "../../../clerk/index.js";
import { ByteWriter } from "../../../rpc/byteWriter.js";
import { pongFlag } from "../../../rpc/frames/framing.js";
import { MprpcChannel } from "../../../rpc/index.js";
import { rpcDefaults } from "../../../rpc/options.js";
import { frame } from "../../rpc/wireFrames.js";
import { bytes } from "../../support/bytes.js";
import { eventually } from "../../support/eventually.js";
import { closeAfterTest, startProcesses } from "../../support/fixtures.js";
import { kvServerRpc_Stub, PutAppendArgsCodec } from "../../support/kvServerRpc.js";
import type { ProcessCluster } from "../../support/processCluster.js";

let cluster: ProcessCluster;
let clerk: Clerk;

async function start(options: readonly string[] = []): Promise<void> {
  cluster = await startProcesses(3, options);
  clerk = cluster.client;
  await clerk.put("x", "1");
}

it("two of three nodes replicate a maximum-size put", async () => {
  await start();
  const leader = await cluster.leader();
  await cluster.stop((leader + 1) % 3, "SIGKILL");
  const request = { Key: bytes("k"), Op: bytes("Put"), Value: new Uint8Array(4 << 20) };
  const writer = new ByteWriter();
  PutAppendArgsCodec.encode(request, writer);
  const spareBytes = rpcDefaults.maxRequestBytes - writer.length;
  request.Value = new Uint8Array(request.Value.length + spareBytes);
  const stubs = cluster.nodes.map(
    (node) => new kvServerRpc_Stub(closeAfterTest(new MprpcChannel(node))),
  );
  await eventually("the put is committed", async () => {
    const put = stubs[await cluster.leader()]!.PutAppend(request, { timeoutMs: 10_000 });
    return put.then(
      ({ Err }) => Buffer.from(Err).equals(bytes("OK")),
      () => false,
    );
  });
  await clerk.put("x", "2");
  expect(await clerk.get("x")).toBe("2");
});

it("the cluster works while clients keep opening more streams than allowed", async () => {
  const maxCalls = 20;
  await start([`maxTotalCallsInFlight=${maxCalls}`]);
  const leader = await cluster.leader();
  const rejecting = new Set<number>();
  await Promise.all(
    cluster.nodes.map(({ port }) => keepWatching(port, 2 * maxCalls, () => rejecting.add(port))),
  );
  await eventually("all nodes to reject streams", async () => rejecting.size === 3);
  for (let i = 0; i < 20; i++) await clerk.put("x", `${i}`);
  // A restarted node can connect as well.
  const follower = (leader + 1) % 3;
  await cluster.restart(follower);
  const applied = await eventually("the node has caught up", async () => {
    const indexes = (await clerk.status()).map(({ status }) => status?.lastApplied ?? 0);
    return indexes[follower] === Math.max(...indexes) && indexes[follower];
  });
  expect(applied).toBeGreaterThan(20);
});

/** Opens a Health.Watch stream on each of `count` connections, and reopens it after each rejection. */
async function keepWatching(port: number, count: number, onRejected: () => void): Promise<void> {
  const header = { service_name: bytes("Health"), method_name: bytes("Watch"), call_id: 1 };
  const watch = frame(header);
  /** A node disconnects clients that do not answer its pings. */
  const pong = frame({ flags: pongFlag });
  const sockets = Array.from({ length: count }, (): Socket => connect(port, "127.0.0.1"));
  onTestFinished(() => {
    for (const socket of sockets) socket.destroy();
  });
  const begun = sockets.map((socket) => {
    socket.on("error", () => {});
    socket.on("data", (reply) => {
      socket.write(pong);
      if (!reply.includes("maxTotalCallsInFlight")) return;
      onRejected();
      setTimeout(() => socket.write(watch), 20);
    });
    socket.write(watch);
    return new Promise((resolve) => socket.once("data", resolve));
  });
  await Promise.all(begun);
}
