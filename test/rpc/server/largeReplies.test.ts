import { connect, constants, type ClientHttp2Stream } from "node:http2";
import { describe, expect, it } from "vitest";
import { MiB } from "../../../lib/bytes.js";
import { ByteWriter } from "../../../rpc/byteWriter.js";
import { RequestFramer } from "../../../rpc/frames/framing.js";
import { GrpcServer } from "../../../rpc/grpc/index.js";
import type { Codec, Interceptor, MethodDescriptor, RpcService } from "../../../rpc/index.js";
import { interceptService } from "../../../rpc/server/interceptService.js";
import { framed, postTo } from "../grpc/support.js";
import { closeLater, rawClient, serve, settled, until } from "../support.js";

/** The request is the reply's size in MiB. The reply is made of borrowed chunks. */
const chunk = Buffer.alloc(MiB, 7);
const request: Codec<unknown> = {
  encode: (size, writer) => void writer.byte(size as number),
  decode: (bytes) => bytes[0],
};
const response: Codec<unknown> = {
  encode(size, writer) {
    for (let i = 0; i < (size as number); i++) writer.borrowRaw(chunk);
  },
  decode: ({ length }) => length,
};
const get: MethodDescriptor = { serviceName: "Large", name: "Get", index: 0, request, response };
const follow: MethodDescriptor = { ...get, name: "Follow", index: 1, kind: "server_stream" };

async function start(interceptors: Interceptor[] = []) {
  const calls = { done: 0, flushed: 0, maxAllocatedBytes: 0 };
  const service: RpcService = {
    descriptor: { name: "Large", fullName: "Large", methods: [get, follow] },
    callMethod(_method, { origin }, size, done) {
      const before = process.memoryUsage().arrayBuffers;
      done(size);
      const allocated = process.memoryUsage().arrayBuffers - before;
      calls.maxAllocatedBytes = Math.max(calls.maxAllocatedBytes, allocated);
      calls.done++;
      origin.whenFlushed!(() => calls.flushed++);
    },
    async *callStream(_method, _controller, size) {
      for (;;) yield size;
    },
  };
  const { provider, port, errors } = await serve(
    [interceptService(service, interceptors, (_, reply) => reply)],
    { maxReplyBytes: 256 * MiB },
  );
  const server = new GrpcServer(provider);
  const address = await server.listen("127.0.0.1", 0);
  closeLater(() => server.close(0));
  const session = connect(`http://127.0.0.1:${address.port}`).on("error", () => {});
  session.once("connect", () => session.setLocalWindowSize(64 * MiB));
  closeLater(() => session.destroy());
  const call = (name: string, size: number): ClientHttp2Stream =>
    session
      .request(postTo(`/Large/${name}`))
      .on("error", () => {})
      .end(framed(Buffer.of(size)));
  return { calls, port, errors, session, call };
}

async function countBytes(stream: ClientHttp2Stream): Promise<number> {
  let bytes = 0;
  for await (const { length } of stream as AsyncIterable<Buffer>) bytes += length;
  return bytes;
}

describe("a large gRPC reply", () => {
  it("is not copied, and is flushed only once the client has read it", async () => {
    const { calls, call, errors } = await start();
    const stream = call("Get", 64);
    await until(() => calls.done === 1, "the reply");
    await settled();
    expect(calls.flushed).toBe(0);
    expect(calls.maxAllocatedBytes).toBeLessThan(8 * MiB);
    expect(await countBytes(stream)).toBe(64 * MiB + 5);
    expect(calls.flushed).toBe(1);
    expect(errors).toEqual([]);
  });

  it("is not flushed before it has passed an interceptor, such as that of tracing", async () => {
    const { calls, call } = await start([(next) => next]);
    const stream = call("Get", 64);
    await new Promise((resolve) => stream.once("response", resolve));
    await settled();
    expect(calls.flushed).toBe(0);
    await countBytes(stream);
    await until(() => calls.flushed === 1, "the callback");
  });

  it("does not block the other calls on its connection", async () => {
    const { calls, call } = await start();
    call("Get", 64);
    await until(() => calls.done === 1, "the reply");
    expect(await countBytes(call("Get", 1))).toBe(MiB + 5);
  });

  it("is flushed although another stream is not being read", async () => {
    const { calls, call } = await start();
    const unread = call("Follow", 1);
    await new Promise((resolve) => unread.once("response", resolve));
    expect(await countBytes(call("Get", 2))).toBe(2 * MiB + 5);
    await until(() => calls.flushed === 1, "the callback");
  });

  it("counts as flushed when its stream is reset or its connection closes", async () => {
    const { calls, call, session } = await start();
    const [first] = [call("Get", 1), call("Get", 64), call("Get", 64), call("Get", 64)];
    await until(() => calls.done === 4, "the replies");
    first.close(constants.NGHTTP2_CANCEL);
    await until(() => calls.flushed === 1, "the first callback");
    await settled();
    expect(calls.flushed).toBe(1);
    session.destroy();
    await until(() => calls.flushed === 4, "the other callbacks");
  });
});

describe("a large mprpc reply", () => {
  it.each(["reads", "disconnects"])("is flushed once the client %s", async (action) => {
    const { calls, port } = await start();
    const client = await rawClient(port);
    client.socket.pause();
    const writer = new ByteWriter();
    const limits = { maxHeaderBytes: 100, maxBodyBytes: 100 };
    new RequestFramer(get).write(writer, 32, 1, 0, [], limits);
    client.send(writer.finish());
    await until(() => calls.done === 1, "the reply");
    await settled();
    expect(calls.flushed).toBe(0);
    expect(calls.maxAllocatedBytes).toBeLessThan(8 * MiB);
    if (action === "reads") client.socket.resume();
    else client.socket.destroy();
    await until(() => calls.flushed === 1, "the callback");
  });
});
