import { once } from "node:events";
import { connect } from "node:http2";
import { createConnection } from "node:net";
import { status } from "@grpc/grpc-js";
import { expect, test } from "vitest";
import { bytes } from "../../support/bytes.js";
import { joinMethod, keys, Upload, type Texts } from "../requestSupport.js";
import { endless, Feed, texts, watchMethod } from "../streamSupport.js";
import { closeLater, deferred, settled, until } from "../support.js";
import { encoded, framed, GrpcClient, postTo, readAll, startGrpc } from "./support.js";

async function startFeed(options = {}) {
  const running = await startGrpc(options, new Feed());
  return { ...running, client: new GrpcClient(running.port, "test.Feed") };
}

async function startUpload() {
  const running = await startGrpc({}, new Upload());
  return { ...running, client: new GrpcClient(running.port, "test.Upload") };
}

test("a reply stream arrives complete, with its metadata and status", async () => {
  const { client, service } = await startFeed();
  const sent = Array.from({ length: 1_000 }, (_, index) => `${index}`);
  service.watch = (_, controller) => {
    controller.replyMetadata.set("first", "1");
    controller.trailingMetadata.set("last", "2");
    return texts(...sent);
  };
  const stream = client.open(watchMethod);
  let first: unknown;
  stream.on("metadata", (metadata) => (first = metadata.get("first")));
  stream.end({});
  const { values, ended } = await readAll(stream);
  expect(values).toEqual(sent);
  expect(ended.code).toBe(status.OK);
  expect([first, ended.metadata.get("last")]).toEqual([["1"], ["2"]]);
});

test("close terminates long-running streams with a status, even while the client has a backlog", async () => {
  const { client, server, service } = await startFeed();
  const messages = endless(100_000);
  service.watch = () => messages.iterable;
  const stream = client.open(watchMethod);
  stream.end({});
  const read = readAll(stream);
  await until(() => messages.made > 10, "messages");
  await server.close(100);
  const { ended } = await read;
  expect(ended).toMatchObject({
    code: status.UNAVAILABLE,
    details: "the server is shutting down",
  });
});

test("an unread stream pauses its handler but not other calls, and a disconnect ends it", async () => {
  const { port, service } = await startFeed();
  const messages = endless(10_000);
  service.watch = () => messages.iterable;
  // Use a raw HTTP/2 client, because grpc-js reads ahead without limit.
  const client = connect(`http://127.0.0.1:${port}`);
  closeLater(() => client.destroy());
  const stream = client.request(postTo("/test.Feed/Watch"));
  stream.on("error", () => {});
  stream.end(Buffer.alloc(5));
  await until(() => messages.made > 1, "the first messages");
  expect(await settledCount(() => messages.made)).toBeLessThan(100);
  const other = client.request(postTo("/test.Feed/Get")).end(Buffer.alloc(5)).resume();
  expect((await once(other, "trailers"))[0]).toMatchObject({ "grpc-status": "0" });
  let received = 0;
  stream.on("data", (chunk: Buffer) => (received += chunk.length));
  await until(() => received > 2_000_000, "more messages");
  expect(messages.closed).toBe(0);
  client.destroy();
  await until(() => messages.closed === 1, "the end of the iterator");
});

/** Returns the count once it has stopped growing. */
async function settledCount(count: () => number): Promise<number> {
  for (let before = -1; ;) {
    const now = count();
    if (now === before) return now;
    before = now;
    await settled();
  }
}

test("a client may stream its requests", async () => {
  const { client } = await startUpload();
  const sent = Array.from({ length: 1_000 }, (_, index) => `${index}`);
  const stream = client.open(joinMethod);
  for (const request of keys(...sent)) stream.write(request);
  stream.end();
  const { values, ended } = await readAll(stream);
  expect(values).toEqual([sent.join(" ")]);
  expect(ended.code).toBe(status.OK);
});

test("a client can't send far ahead of the handler", async () => {
  const { port, service } = await startUpload();
  const held = deferred();
  let read = 0;
  service.join = async (requests: Texts) => {
    await held.promise;
    for await (const { Key } of requests) read += Key.length;
    return {};
  };
  // Use a raw socket, because grpc-js would buffer a megabyte before sending anything.
  const socket = createConnection(port, "127.0.0.1");
  const client = connect(`http://127.0.0.1:${port}`, { createConnection: () => socket });
  closeLater(() => client.destroy());
  const stream = client.request(postTo("/test.Upload/Join"));
  const message = framed(encoded(joinMethod.request)({ Key: Buffer.alloc(10_000) }));
  for (let sent = 0; sent < 200; sent++) stream.write(message);
  stream.end();
  await until(() => socket.bytesWritten > 40_000, "the first requests");
  expect(await settledCount(() => socket.bytesWritten)).toBeLessThan(500_000);
  held.resolve();
  await until(() => read === 2_000_000, "the other requests");
});

test("a canceled request stream never looks complete to the handler", async () => {
  const { port, service } = await startUpload();
  const caller = new AbortController();
  const outcomes: string[] = [];
  service.join = async (requests) => {
    try {
      for await (const _ of requests) caller.abort();
      outcomes.push("complete");
    } catch {
      outcomes.push("failed");
    }
    return {};
  };
  // Use a raw HTTP/2 client, because grpc-js ends a stream before it resets it.
  const client = connect(`http://127.0.0.1:${port}`);
  closeLater(() => client.destroy());
  const stream = client.request(postTo("/test.Upload/Join"), { signal: caller.signal });
  stream.on("error", () => {}).write(Buffer.alloc(5));
  await until(() => outcomes.length > 0, "the end of the handler");
  expect(outcomes).toEqual(["failed"]);
});

test("a handler may reply before the client has sent all requests", async () => {
  const { client, service } = await startUpload();
  service.join = async (requests: Texts) => {
    for await (const { Key } of requests) return { Value: Key };
    return {};
  };
  const stream = client.open(joinMethod);
  stream.write({ Key: bytes("first") });
  const { values, ended } = await readAll(stream);
  expect(values).toEqual(["first"]);
  expect(ended.code).toBe(status.OK);
});
