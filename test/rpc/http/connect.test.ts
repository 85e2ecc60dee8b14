import { buffer } from "node:stream/consumers";
import { gzipSync } from "node:zlib";
import { createFileRegistry, fromBinary } from "@bufbuild/protobuf";
import { FileDescriptorSetSchema } from "@bufbuild/protobuf/wkt";
import { Code, createClient, type CallOptions } from "@connectrpc/connect";
import {
  compressionGzip,
  createConnectTransport,
  Http2SessionManager,
} from "@connectrpc/connect-node";
import { describe, expect, test } from "vitest";
import { KVDescriptor } from "../../../kvserver/api/etcd/gen/services.js";
import { GrpcServer } from "../../../rpc/grpc/index.js";
import { RpcError, RpcProvider, RpcStatus, type MprpcController } from "../../../rpc/index.js";
import { openHttp, requestHttp, type HttpOptions } from "../../support/httpClient.js";
import { framed, startGrpc } from "../grpc/support.js";
import { closeLater, deferred, until } from "../support.js";
import { start, waitForCancel } from "./support.js";

const registry = createFileRegistry(fromBinary(FileDescriptorSetSchema, KVDescriptor.schema!));
const [range, rangeStream] = ["/etcdserverpb.KV/Range", "/etcdserverpb.KV/RangeStream"];
const json = { "content-type": "application/json" };
const jsonStream = { "content-type": "application/connect+json" };

interface Client {
  range(request: object, options?: CallOptions): Promise<object>;
  rangeStream(request: object, options?: CallOptions): AsyncIterable<object>;
  watch(requests: AsyncIterable<object>): AsyncIterable<object>;
}

async function readAll<T>(stream: AsyncIterable<T>, all: T[] = []): Promise<T[]> {
  for await (const item of stream) all.push(item);
  return all;
}

function echoMetadata({ metadata, replyMetadata, trailingMetadata }: MprpcController): void {
  replyMetadata.set("first", metadata.get("text")!);
  trailingMetadata.set("last-bin", metadata.getBytes("data-bin")!);
}

function recordMetadata() {
  const seen: (string | null)[] = [];
  const options: CallOptions = {
    headers: { text: "a", "data-bin": "AP8" },
    onHeader: (headers) => seen.push(headers.get("first"), headers.get("last-bin")),
    onTrailer: (trailers) => seen.push(trailers.get("first"), trailers.get("last-bin")),
  };
  return { seen, options };
}

describe.each([
  ["1.1", "JSON", "identity"],
  ["1.1", "protobuf", "gzip"],
  ["2", "JSON", "gzip"],
  ["2", "protobuf", "identity"],
] as const)("connect-node over HTTP/%s, with %s and %s", (httpVersion, format, encoding) => {
  function connect(baseUrl: string, service = "KV"): Client {
    const sessionManager = new Http2SessionManager(baseUrl);
    closeLater(() => sessionManager.abort());
    const transport = createConnectTransport({
      baseUrl,
      ...(httpVersion === "2" ? { httpVersion, sessionManager } : { httpVersion }),
      ...(encoding === "gzip" && { sendCompression: compressionGzip, compressMinBytes: 1 }),
      useBinaryFormat: format === "protobuf",
    });
    return createClient(registry.getService(`etcdserverpb.${service}`)!, transport) as never;
  }

  test("makes a unary call with metadata and a deadline", async () => {
    const { url, service } = await start();
    service.range = ({ key, limit }, controller) => {
      echoMetadata(controller);
      const remainingMs = controller.remainingMs();
      return { kvs: [{ key }], count: limit, more: remainingMs > 1e9 && remainingMs <= 2e9 };
    };
    const { seen, options } = recordMetadata();
    const [key, limit] = [new Uint8Array(100_000).fill(7), 2n ** 63n - 1n];
    const reply = await connect(url).range({ key, limit }, { ...options, timeoutMs: 2e9 });
    const { kvs, ...others } = reply as { kvs: { key: Uint8Array }[] };
    expect(Buffer.compare(kvs[0]!.key, key)).toBe(0);
    expect(others).toMatchObject({ count: limit, more: true });
    expect(seen).toEqual(["a", null, null, "AP8"]);
  });

  test("receives a stream's headers before its first reply, and its trailers last", async () => {
    const { url, service } = await start();
    const { seen, options } = recordMetadata();
    service.rangeStream = async function* (_, controller) {
      echoMetadata(controller);
      controller.sendReplyMetadata();
      await until(() => seen.length > 0, "the headers");
      yield* [{}, { range_response: { count: 1n } }];
    };
    const replies = await readAll(connect(url).rangeStream({}, options));
    expect(replies).toMatchObject([{}, { rangeResponse: { count: 1n } }]);
    expect(seen).toEqual(["a", null, null, "AP8"]);
  });

  test("receives errors with their details, also after replies", async () => {
    const { url, service } = await start();
    const details = [{ type: "shop.Reason", value: Uint8Array.of(8, 255) }];
    const error = new RpcError(RpcStatus.CANCELLED, "100 % naïve", { details });
    service.range = () => Promise.reject(error);
    service.rangeStream = async function* () {
      yield {};
      throw error;
    };
    const expected = { code: Code.Canceled, rawMessage: error.message, details };
    const [client, replies] = [connect(url), [] as object[]];
    await expect(client.range({})).rejects.toMatchObject(expected);
    await expect(readAll(client.rangeStream({}), replies)).rejects.toMatchObject(expected);
    expect(replies).toHaveLength(1);
    await expect(connect(`${url}/x`).range({})).rejects.toMatchObject({ code: Code.Unimplemented });
  });

  test.runIf(httpVersion === "2")("streams in both directions", async () => {
    const received = deferred();
    async function* send(): AsyncIterable<object> {
      for (const watchId of [1n, 2n]) {
        yield { requestUnion: { case: "cancelRequest", value: { watchId } } };
        await received.promise;
      }
    }
    const replies: object[] = [];
    for await (const reply of connect((await start()).url, "Watch").watch(send())) {
      replies.push(reply);
      received.resolve();
    }
    expect(replies).toMatchObject([{ watchId: 1n }, { watchId: 2n }]);
  });
});

describe.each([1, 2] as const)("plain HTTP/%i", (version) => {
  async function post(url: string, body: string | Buffer, headers: object = json, method = "POST") {
    const options = { version, body, headers, method } as HttpOptions;
    const response = await requestHttp(url, options);
    return { ...response, summary: `${response.status} ${response.text}` };
  }

  test("writes lowerCamelCase names, and reads both kinds without rounding integers", async () => {
    const { url, service } = await start();
    service.range = ({ min_mod_revision, max_mod_revision }) => ({
      kvs: [{ create_revision: min_mod_revision, mod_revision: max_mod_revision }],
    });
    const body = '{"minModRevision":9007199254740993,"max_mod_revision":"2","unknown":1}';
    const headers = { "content-type": "Application/JSON; charset=utf-8" };
    expect((await post(url + range, body, headers)).summary).toBe(
      '200 {"kvs":[{"createRevision":"9007199254740993","modRevision":"2"}]}',
    );
    expect((await post(url + range, "")).summary).toBe('200 {"kvs":[{}]}');
  });

  test("rejects unknown names with rejectUnknownFields, in requests of any size", async () => {
    const { url } = await start({}, { rejectUnknownFields: true });
    for (const padding of ["", " ".repeat(20_000)])
      for (const body of ['{"kye":""}', '{"sortOrder":"up"}'])
        expect((await post(url + range, body + padding)).summary).toMatch(/^400 .*unknown/);
  });

  test("responds with 404, 405 or 415 to a request that is no call", async () => {
    const url = `http://127.0.0.1:${(await startGrpc()).port}/raftKVRpcProctoc.kvServerRpc`;
    expect((await post(`${url}/Nothing`, "{}")).status).toBe(404);
    expect(await post(`${url}/Get`, "{}", json, "PUT")).toMatchObject({
      status: 405,
      headers: { allow: "POST" },
    });
    for (const type of ["text/plain", "application/grpc-web", "application/connect+json"])
      expect(await post(`${url}/Get`, "{}", { "content-type": type })).toMatchObject({
        status: 415,
        headers: { "accept-post": "application/json, application/proto" },
      });
    expect((await post((await start()).url + rangeStream, "{}")).status).toBe(415);
  });

  test("rejects malformed and oversized unary requests, and releases their memory", async () => {
    const { url, getHeldBytes, errors } = await start({
      maxRequestBytes: 3000,
      maxRequestFields: 50,
    });
    const gzip = { "content-encoding": "gzip" };
    const proto = { "content-type": "application/proto" };
    for (const [body, headers, expected] of [
      ["{", {}, "400 invalid_argument"],
      ["{}{}", {}, "400 invalid_argument"],
      ["[]", {}, "400 invalid_argument"],
      [`{"x":[${"0,".repeat(60)}0]}`, {}, "400 invalid_argument"],
      ["{}", { "connect-timeout-ms": "1s" }, "400 invalid_argument"],
      ["{}", { "connect-protocol-version": "2" }, "400 invalid_argument"],
      ["{}", { "content-encoding": "br" }, "501 unimplemented"],
      ["{}", gzip, "400 invalid_argument"],
      [" ".repeat(5000), {}, "429 resource_exhausted"],
      [Buffer.alloc(3001), proto, "429 resource_exhausted"],
      [gzipSync(" ".repeat(500_000)), gzip, "429 resource_exhausted"],
      [gzipSync(Buffer.alloc(3001)), { ...proto, ...gzip }, "429 resource_exhausted"],
    ] as const) {
      const { status, text } = await post(url + range, body, { ...json, ...headers });
      expect(`${status} ${(JSON.parse(text) as { code: string }).code}`).toBe(expected);
    }
    expect([getHeldBytes(), errors]).toEqual([0, []]);
  });

  test("reports a malformed stream in its last envelope", async () => {
    const { url } = await start({ maxRequestBytes: 3000 });
    const empty = framed(Buffer.from("{}"));
    for (const [body, code] of [
      [Buffer.from('{"key":""}'), "invalid_argument"],
      [empty.subarray(0, 6), "invalid_argument"],
      [Buffer.of(0, 0, 1, 0, 0), "resource_exhausted"],
      [Buffer.of(1, 0, 0, 0, 0), "internal"],
      [Buffer.of(), "unimplemented"],
      [Buffer.concat([empty, empty]), "unimplemented"],
    ] as const) {
      const { response, abort } = openHttp(url + rangeStream, {
        version,
        body,
        headers: jsonStream,
      });
      closeLater(abort);
      const { status, body: stream } = await response;
      const end = await buffer(stream);
      expect([status, end[0], end.readUInt32BE(1)]).toEqual([200, 2, end.length - 5]);
      expect(JSON.parse(end.toString("utf8", 5))).toMatchObject({ error: { code } });
    }
  });

  test("reads envelopes however they are split", async () => {
    const { url } = await start();
    const options = { version, body: null, headers: jsonStream };
    const { output, response, abort } = openHttp(`${url}/etcdserverpb.Watch/Watch`, options);
    closeLater(abort);
    for (const byte of Buffer.concat([
      framed(Buffer.from("")),
      framed(Buffer.from('{"cancelRequest":{"watchId":1}}')),
    ]))
      await new Promise((resolve) => output.write(Buffer.of(byte), resolve));
    output.end();
    expect((await buffer((await response).body)).toString()).toBe(
      '\0\0\0\0\x02{}\0\0\0\0\x0f{"watchId":"1"}\x02\0\0\0\x02{}',
    );
  });

  test("ends a call at its deadline", async () => {
    const { url, service } = await start();
    service.range = (_, controller) => waitForCancel(controller);
    const { summary } = await post(url + range, "{}", { ...json, "connect-timeout-ms": "10" });
    expect(summary).toMatch(/^504 {"code":"deadline_exceeded"/);
  });

  test("lets only the allowed origins call from other sites", async () => {
    const origin = "https://app.example";
    const [closed, listed, open] = await Promise.all(
      [[], [origin], ["*"]].map(
        async (allowedOrigins) => (await start({}, { allowedOrigins })).url,
      ),
    );
    const site = { origin, "sec-fetch-site": "cross-site" };
    const preflight = { ...site, "access-control-request-headers": "authorization" };
    const allowed = { "access-control-allow-origin": origin, vary: "origin" };
    expect(await post(listed + range, "", preflight, "OPTIONS")).toMatchObject({
      status: 204,
      headers: { ...allowed, "access-control-allow-headers": "authorization" },
    });
    const exposed = { "access-control-expose-headers": expect.stringContaining("content-type") };
    for (const path of [range, "/range", "/unknown"])
      expect((await post(listed + path, "{}", { ...json, ...site })).headers).toMatchObject({
        ...allowed,
        ...exposed,
      });
    const { headers } = await post(open + range, "{}", { ...json, ...site });
    expect(headers["access-control-allow-origin"]).toBe("*");
    expect(headers).not.toHaveProperty("access-control-allow-credentials");
    for (const method of ["OPTIONS", "POST"])
      for (const [url, from] of [
        [closed, origin],
        [listed, `${origin}.evil.example`],
      ]) {
        const response = await post(url + range, "", { ...json, origin: from }, method);
        expect([response.status, response.headers["access-control-allow-origin"]]).toEqual([
          403,
          undefined,
        ]);
      }
  });
});

test.each(["app.example", "https://app.example/", "https://*.example", "null"])(
  "rejects the allowed origin %s",
  (origin) => {
    const http = { allowedOrigins: [origin] };
    expect(() => new GrpcServer(new RpcProvider(), { http })).toThrow(RangeError);
  },
);
