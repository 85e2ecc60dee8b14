import { connect, type Socket } from "node:net";
import { expect, test } from "vitest";
import { raftRpc_Stub, raftRpcDescriptor } from "../../../proto/index.js";
import { NodeHandshake } from "../../../raft/handshake/nodeHandshake.js";
import type { RpcService } from "../../../rpc/index.js";
import { SlowLink } from "../../clerk/calls/slowLink.js";
import { openChannel, rawServer, serve } from "../../rpc/support.js";
import { closeAfterTest } from "../../support/fixtures.js";

const handshake = (me: number) => new NodeHandshake({ me, allowPlaintext: true });
const follower: RpcService = {
  descriptor: raftRpcDescriptor,
  callMethod: (_method, _controller, _request, done) => done({}),
};
const openStub = (port: number) =>
  new raftRpc_Stub(
    openChannel(port, { stallTimeoutMs: 3_000, credentials: handshake(0).credentialsFor(1) }),
  );
const unlimited = { timeoutMs: Infinity };

test("a peer's request may take longer than every timeout, as long as it makes progress", async () => {
  const { port } = await serve([follower, handshake(1)], { frameTimeoutMs: 200 });
  const link = closeAfterTest(new SlowLink({ host: "127.0.0.1", port }, 100_000));
  const stub = openStub((await link.open()).port);
  await expect(
    stub.InstallSnapshot({ Data: Buffer.alloc(500_000) }, unlimited),
  ).resolves.toBeDefined();
});

test("a connection that stalls is closed, although a large request is in transit", async () => {
  const { port } = await serve([follower, handshake(1)]);
  const sockets: Socket[] = [];
  const proxy = await rawServer(({ socket }) => {
    const upstream = connect(port, "127.0.0.1").on("error", () => {});
    socket
      .once("close", () => upstream.destroy())
      .pipe(upstream)
      .pipe(socket);
    sockets.push(socket, upstream);
  });
  const stub = openStub(proxy.port);
  await stub.TimeoutNow({});
  for (const socket of sockets) socket.unpipe();
  await expect(
    stub.InstallSnapshot({ Data: Buffer.alloc(4_000_000) }, { timeoutMs: 25_000 }),
  ).rejects.toThrow("did not respond to a ping");
  for (const socket of sockets) socket.destroy();
});
