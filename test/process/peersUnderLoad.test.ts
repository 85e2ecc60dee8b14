/** No load from clients stops the nodes from reaching each other. */
import { connect, type Socket } from "node:net";
import { afterEach, expect, it } from "vitest";
import { Clerk } from "../../clerk/index.js";
import { kvServerRpc_Stub, PutAppendArgsCodec } from "../../proto/index.js";
import { MprpcChannel } from "../../rpc/index.js";
import { rpcDefaults } from "../../rpc/options.js";
import { ByteWriter } from "../../rpc/protobuf/byteWriter.js";
import { pongFlag } from "../../rpc/frames/framing.js";
import { eventually, patienceMs } from "../support/eventually.js";
import { bytes } from "../rpc/support.js";
import { frame } from "../rpc/wireFrames.js";
import { ProcessCluster } from "../support/processCluster.js";

let cluster: ProcessCluster;
let clerk: Clerk;
const ends: (() => void)[] = [];

async function start(options: readonly string[] = []): Promise<void> {
  cluster = await ProcessCluster.create(3, options);
  cluster.startAll();
  clerk = new Clerk(cluster.nodes, { timeoutMs: patienceMs });
  await clerk.put("x", "1");
}

afterEach(async () => {
  for (const end of ends.splice(0)) end();
  await clerk.close();
  await cluster.destroy();
});

async function observe(): Promise<{ leader: number; term: number }> {
  return eventually("a leader", async () => {
    const statuses = (await clerk.status()).map(({ status }) => status);
    const leader = statuses.findIndex((status) => status?.Role === "leader");
    return leader >= 0 && { leader, term: statuses[leader]!.Term };
  });
}

it("two of three nodes replicate a put of the largest size", async () => {
  await start();
  const { leader } = await observe();
  await cluster.stop((leader + 1) % 3, "SIGKILL");
  const request = { Key: bytes("k"), Op: bytes("Put"), Value: new Uint8Array(4 << 20) };
  const writer = new ByteWriter();
  PutAppendArgsCodec.encode(request, writer);
  const room = rpcDefaults.maxRequestBytes - writer.length;
  request.Value = new Uint8Array(request.Value.length + room);
  const stubs = cluster.nodes.map((node) => {
    const channel = new MprpcChannel(node);
    ends.push(() => channel.close());
    return new kvServerRpc_Stub(channel);
  });
  await eventually("the put is committed", async () => {
    const put = stubs[(await observe()).leader]!.PutAppend(request, { timeoutMs: 10_000 });
    return put.then(
      ({ Err }) => Buffer.from(Err).equals(bytes("OK")),
      () => false,
    );
  });
  await clerk.put("x", "2");
  expect(await clerk.getString("x")).toBe("2");
});

it("the cluster works while clients keep opening more streams than allowed", async () => {
  const maxCalls = 20;
  await start([`maxTotalCallsInFlight=${maxCalls}`]);
  const { leader } = await observe();
  const rejecting = new Set<number>();
  await Promise.all(
    cluster.nodes.map(({ port }) => keepWatching(port, 2 * maxCalls, () => rejecting.add(port))),
  );
  await eventually("all nodes to reject streams", async () => rejecting.size === 3);
  for (let i = 0; i < 20; i++) await clerk.put("x", `${i}`);
  // A restarted node can connect as well.
  const follower = (leader + 1) % 3;
  await cluster.stop(follower, "SIGKILL");
  cluster.start(follower);
  const applied = await eventually("the node has caught up", async () => {
    const indexes = (await clerk.status()).map(({ status }) => status?.LastApplied ?? 0);
    return indexes[follower] === Math.max(...indexes) && indexes[follower];
  });
  expect(applied).toBeGreaterThan(20);
});

/** Opens a stream of Health.Watch on each of `count` connections, and again after each refusal. */
async function keepWatching(port: number, count: number, onRejected: () => void): Promise<void> {
  const header = { service_name: bytes("Health"), method_name: bytes("Watch"), call_id: 1 };
  const watch = frame(header);
  /** A node disconnects clients that do not answer its pings. */
  const pong = frame({ flags: pongFlag });
  const sockets = Array.from({ length: count }, (): Socket => connect(port, "127.0.0.1"));
  ends.push(() => {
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
