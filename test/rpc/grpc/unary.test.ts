import { connect } from "node:http2";
import { createConnection } from "node:net";
import { Metadata, status, type ServiceError } from "@grpc/grpc-js";
import protobuf from "protobufjs/minimal.js";
import { expect, test } from "vitest";
import { detail, RpcError, RpcStatus } from "../../../rpc/index.js";
import { bytes } from "../../support/bytes.js";
import { GetArgsCodec, kvServerRpc_Stub, kvServerRpcMethods } from "../../support/kvServerRpc.js";
import { rejectionOf } from "../../support/rejection.js";
import { hold, openChannel, settled, TestService, text, until } from "../support.js";
import { GrpcClient, postTo, startGrpc } from "./support.js";

const { Get } = kvServerRpcMethods;
const service = "raftKVRpcProctoc.kvServerRpc";

test("serves many concurrent calls", async () => {
  const { port } = await startGrpc();
  const client = new GrpcClient(port, service);
  const keys = Array.from({ length: 200 }, (_, index) => `key ${index}`);
  const replies = await Promise.all(keys.map((key) => client.call(Get, { Key: bytes(key) })));
  expect(replies.map(({ message }) => text(message.Value))).toEqual(keys);
});

test("text and binary metadata is sent in both directions", async () => {
  const running = await startGrpc();
  let seen: unknown;
  running.service.get = (_, controller) => {
    seen = [controller.metadata.getAll("trace"), controller.metadata.getBytes("token-bin")];
    controller.replyMetadata.set("till", "7");
    controller.trailingMetadata.set("seal-bin", Buffer.of(0, 255));
    return {};
  };
  const metadata = new Metadata();
  metadata.add("trace", "a1");
  metadata.add("trace", "a2");
  metadata.add("token-bin", Buffer.of(1, 2, 250));
  const client = new GrpcClient(running.port, service);
  const { headers, trailers } = await client.call(Get, {}, { metadata });
  expect(seen).toEqual([["a1", "a2"], Buffer.of(1, 2, 250)]);
  expect(headers.get("till")).toEqual(["7"]);
  expect(trailers.get("seal-bin")).toEqual([Buffer.of(0, 255)]);
});

test("an error keeps its status, text, details and metadata", async () => {
  const running = await startGrpc();
  running.service.get = (_, controller) => {
    controller.trailingMetadata.set("till", "7");
    throw new RpcError(RpcStatus.FAILED_PRECONDITION, "100 % ausverkauft: für heute", {
      details: [detail(GetArgsCodec, { Key: bytes("tea") })],
    });
  };
  const error = await rejectionOf<ServiceError>(
    new GrpcClient(running.port, service).call(Get, {}),
  );
  expect(error).toMatchObject({
    code: status.FAILED_PRECONDITION,
    details: "100 % ausverkauft: für heute",
  });
  expect(error.metadata.get("till")).toEqual(["7"]);
  const [details] = error.metadata.get("grpc-status-details-bin");
  expect(readStatus(details as Buffer)).toEqual({
    code: status.FAILED_PRECONDITION,
    message: "100 % ausverkauft: für heute",
    type: "type.googleapis.com/raftKVRpcProctoc.GetArgs",
    key: "tea",
  });
});

/** Reads a `google.rpc.Status` with one detail, a GetArgs. */
function readStatus(bytesOfStatus: Buffer): unknown {
  const reader = protobuf.Reader.create(bytesOfStatus);
  const code = (reader.uint32(), reader.int32());
  const message = (reader.uint32(), reader.string());
  const any = protobuf.Reader.create((reader.uint32(), reader.bytes()));
  const type = (any.uint32(), any.string());
  const { Key } = GetArgsCodec.decode((any.uint32(), any.bytes()));
  return { code, message, type, key: text(Key) };
}

test("the handler is notified when the client disconnects", async () => {
  const { port, service: kv, server, errors } = await startGrpc();
  const held = hold(kv, "get");
  const socket = createConnection(port, "127.0.0.1");
  const client = connect(`http://127.0.0.1:${port}`, { createConnection: () => socket });
  const stream = client.request(postTo(`/${service}/Get`));
  stream.on("error", () => {});
  stream.end(Buffer.alloc(5));
  await until(() => held.controllers.length === 1, "the call");
  socket.destroy();
  await until(() => held.controllers[0]!.isCanceled(), "the loss of the connection");
  await until(() => server.connections === 0, "the end of the connection");
  held.release();
  expect(errors).toEqual([]);
});

test("an mprpc client reports that the port speaks HTTP/2", async () => {
  const { port } = await startGrpc();
  const reply = new kvServerRpc_Stub(openChannel(port)).Get({});
  await expect(reply).rejects.toMatchObject({
    code: "UNAVAILABLE",
    message: `127.0.0.1:${port} speaks HTTP/2 (probably gRPC), not mprpc`,
  });
});

test("gRPC calls pass through the provider's interceptors and counters", async () => {
  const methods: string[] = [];
  const { port, provider } = await startGrpc({
    interceptors: [
      (next) => (call) => {
        methods.push(call.method.name);
        return next(call);
      },
    ],
  });
  await new GrpcClient(port, service).call(Get, {});
  expect(methods).toEqual(["Get"]);
  const counted = provider.load.methods.find(({ method }) => method.name === "Get");
  expect(counted?.ended[RpcStatus.OK]).toBe(1);
});

test("maxRequestBytesInFlight limits the concurrent requests of one connection", async () => {
  const kv = Object.assign(new TestService(), { maxRequestBytesInFlight: 10_000 });
  const { port } = await startGrpc({}, kv);
  const held = hold(kv, "get");
  const client = new GrpcClient(port, service);
  const key = Buffer.alloc(4_000);
  const replies = Array.from({ length: 6 }, () => client.call(Get, { Key: key }));
  await until(() => held.controllers.length === 2, "two calls");
  await settled();
  expect(held.controllers.length).toBe(2);
  held.release();
  await Promise.all(replies);
  expect(held.controllers.length).toBe(6);
});

test("close completes running calls and rejects new ones", async () => {
  const { port, service: kv, server } = await startGrpc();
  const held = hold(kv, "get");
  const client = new GrpcClient(port, service);
  const reply = client.call(Get, { Key: bytes("key") });
  await until(() => held.controllers.length === 1, "the call");
  const closed = server.close(60_000);
  expect(
    await rejectionOf<ServiceError>(new GrpcClient(port, service).call(Get, {})),
  ).toMatchObject({
    code: status.UNAVAILABLE,
  });
  held.release();
  expect(text((await reply).message.Value)).toBe("key");
  await closed;
  expect(server.connections).toBe(0);
});
