import { once } from "node:events";
import { connect, type ClientHttp2Stream } from "node:http2";
import { credentials } from "@grpc/grpc-js";
import { describe, expect, test, vi } from "vitest";
import { KVMethods } from "../../../kvserver/api/etcd/gen/services.js";
import { realEnvironment } from "../../../lib/environment.js";
import { scheduler } from "../../../rpc/connection/threadScheduler.js";
import { HttpError } from "../../../rpc/grpc/index.js";
import { RpcError, RpcStatus, type MprpcController } from "../../../rpc/index.js";
import { bytes } from "../../support/bytes.js";
import { hasOpenssl } from "../../support/certificates.js";
import { sharePki } from "../../support/fixtures.js";
import { openHttp, requestHttp, type HttpOptions } from "../../support/httpClient.js";
import { GrpcClient } from "../grpc/support.js";
import { closeLater, deferred, rawClient, settled, text, until } from "../support.js";
import { start, waitForCancel } from "./support.js";

const cancel = (id: number): string => `{"cancel_request":{"watch_id":${id}}}`;
const toBase64 = (value: Uint8Array): string => Buffer.from(value).toString("base64");
const postHead = (path: string, length: number): string =>
  `POST ${path} HTTP/1.1\r\nHost: a\r\nContent-Length: ${length}\r\n\r\n`;

describe.each([1, 2] as const)("HTTP/%i", (version) => {
  async function post(url: string, body: string | Buffer, options: HttpOptions = {}) {
    const response = await requestHttp(url, { version, body, ...options });
    return { ...response, json: JSON.parse(response.text) as Record<string, unknown> };
  }

  function open(url: string, body: string | null = null) {
    const exchange = openHttp(url, { version, body });
    closeLater(exchange.abort);
    return exchange;
  }

  test("calls a method by its route, without rounding integers", async () => {
    const { url, provider } = await start();
    const body = '{"x":"\\\\\\"}1234567890123456789","key":"-_8","limit":-9223372036854775807 }';
    expect((await post(`${url}/range?ignored`, body)).text).toBe(
      '{"kvs":[{"key":"+/8="}],"count":"-9223372036854775807"}',
    );
    expect((await post(`${url}/range`, "")).json).toEqual({ kvs: [{}] });
    expect(provider.load.methods[0]!.ended[RpcStatus.OK]).toBe(2);
  });

  test("passes metadata in both directions, and maps errors to HTTP statuses", async () => {
    const { url, service } = await start();
    service.range = (_, controller) => {
      controller.replyMetadata = [...controller.metadata].filter(([name]) => name.startsWith("a"));
      throw new RpcError(RpcStatus.NOT_FOUND, "100 % naïve");
    };
    const headers = { "Grpc-Metadata-A": "1", Authorization: "2" };
    expect(await post(`${url}/range`, "{}", { headers })).toMatchObject({
      status: 404,
      headers: { "grpc-metadata-a": "1", "grpc-metadata-authorization": "2" },
      json: { code: 5, message: "100 % naïve", error: "100 % naïve" },
    });
    expect((await post(`${url}/__proto__`, "{}")).status).toBe(404);
    expect((await post(`${url}/range`, "{}", { method: "PUT" })).status).toBe(501);
  });

  test("cancels a call at its deadline, or when the client disconnects", async () => {
    const { url, service, getHeldBytes } = await start();
    const controllers: MprpcController[] = [];
    service.range = (_, controller) => (controllers.push(controller), waitForCancel(controller));
    const headers = { "grpc-timeout": "10m" };
    expect((await post(`${url}/range`, "{}", { headers })).status).toBe(504);
    const exchange = open(`${url}/range`, "{}");
    await until(() => controllers.length === 2, "the second call");
    exchange.abort();
    await until(() => controllers.every((each) => each.isCanceled()), "the cancellation");
    await until(() => getHeldBytes() === 0, "the release of the requests");
  });

  test.each([
    ["{", "unexpected end"],
    ["[]", "expected a JSON object"],
    ["{}{}", "expected one JSON object"],
    ['{"key":}', "JSON"],
    ['{"limit":"x"}', "invalid integer"],
    ['{"limit":9223372036854775808}', "out of range"],
    [`{"x":${"[".repeat(100_000)}`, "nested more than"],
    [`{"x":[${"0,".repeat(2000)}0]}`, "maxRequestFields"],
    [`{${"1234567890123456 ".repeat(10)}}`, "expected a comma"],
    [Buffer.from('{"x":"\xff"}', "latin1"), "UTF-8"],
  ])("rejects malformed body %#", async (body, problem) => {
    const { url, getHeldBytes, errors } = await start({ maxRequestFields: 1000 });
    const { status, json } = await post(`${url}/range`, body);
    expect([status, json["message"]]).toEqual([400, expect.stringContaining(problem)]);
    expect([getHeldBytes(), errors]).toEqual([0, []]);
  });

  test("rejects a body at the caller's size limit, before it is complete", async () => {
    const anonymous = new RpcError(RpcStatus.UNAUTHENTICATED, "log in first");
    const { url } = await start({
      maxRequestBytes: 300_000,
      classifyCaller: ({ metadata }) => (metadata.has("a") ? null : anonymous),
    });
    const getStatus = async (length: number, headers = {}): Promise<number> => {
      const exchange = openHttp(`${url}/range`, { version, body: null, headers });
      closeLater(exchange.abort);
      exchange.output.write(`{"key":"${"A".repeat(length)}`);
      return (await exchange.response).status;
    };
    expect([await getStatus(6000), await getStatus(400_000, { a: "1" })]).toEqual([401, 429]);
    const body = `{"key":"${"A".repeat(399_000)}"}`;
    expect((await post(`${url}/range`, body, { headers: { a: "1" } })).status).toBe(200);
  });

  test("does not queue a flood of tiny messages for an unauthenticated caller", async () => {
    const { url } = await start({
      classifyCaller: () => new RpcError(RpcStatus.UNAUTHENTICATED, "log in first"),
    });
    expect(
      (await requestHttp(`${url}/watch`, { version, body: "{}".repeat(1000) })).text,
    ).toContain("log in first");
  });

  test("makes large bodies wait for memory, but not small ones", async () => {
    const { url, provider, getHeldBytes } = await start({ maxTotalRequestBytes: 400_000 });
    const { clients, waiters } = provider.shared.limits;
    const body = `{"key":"${"A".repeat(200_000)}"}`;
    const stalled = Array.from({ length: 6 }, () => open(`${url}/watch`));
    for (const { output } of stalled) output.write(body.slice(0, 40_000));
    await until(() => clients.reserved === 300_000, "the reservations");
    const others = [1, 2, 3].map(() => post(`${url}/range`, body));
    await until(() => waiters.size === 3, "the other bodies");
    expect([(await post(`${url}/range`, "{}")).status, waiters.size]).toEqual([200, 3]);
    for (const { abort } of stalled) abort();
    for (const { status } of await Promise.all(others)) expect(status).toBe(200);
    await until(() => getHeldBytes() === 0, "the release of the bodies");
  });

  test("charges a body for the memory that it takes once it is parsed", async () => {
    const { url } = await start({ maxTotalRequestBytes: 150_000 });
    const { json } = await post(`${url}/range`, `{"x":[${"{},".repeat(5000)}{}]}`);
    expect(json["message"]).toContain("maxTotalRequestBytes");
  });

  test("lets the client finish sending a body that has been rejected", async () => {
    const { url, provider } = await start();
    const body = Buffer.alloc(500_000, "x");
    const headers = { "content-length": `${body.length}` };
    const { response, abort } = openHttp(`${url}/range`, { version, body, headers });
    closeLater(abort);
    expect((await response).status).toBe(400);
    await until(() => provider.load.receivedBytes > body.length, "the rest of the body");
  });

  test.runIf(version === 2)("lets the client cut short a body that has been rejected", async () => {
    const { url } = await start();
    const headers = { "content-length": "500000" };
    const { output, response, abort } = openHttp(`${url}/range`, { version, body: null, headers });
    closeLater(abort);
    output.write("x");
    const { status, body } = await response;
    output.end();
    await once(body.resume(), "close");
    expect([status, (output as ClientHttp2Stream).rstCode]).toEqual([400, 0]);
  });

  test("fails a request whose body stalls", async () => {
    const { url } = await start({ frameTimeoutMs: 20 });
    const [unary, stream] = [open(`${url}/range`), open(`${url}/watch`)];
    stream.output.write("{");
    expect([(await unary.response).status, (await stream.response).status]).toEqual([504, 504]);
  });

  test("streams in both directions, however the objects are split, until an error", async () => {
    const { url } = await start();
    const { output, readLine } = open(`${url}/watch`);
    for (const character of `${cancel(1)}\n ${cancel(Number.MAX_SAFE_INTEGER)}`)
      await new Promise((resolve) => output.write(character, resolve));
    expect(await readLine()).toBe('{"result":{"watch_id":"1"}}');
    expect(await readLine()).toBe('{"result":{"watch_id":"9007199254740991"}}');
    output.write("x");
    expect(JSON.parse((await readLine())!)).toMatchObject({ error: { code: 3, grpc_code: 3 } });
    expect(await readLine()).toBeUndefined();
  });

  test("applies backpressure to both sides of a stream", async () => {
    const { url, watches, getHeldBytes } = await start();
    const [count, value] = [400, Buffer.alloc(100_000)];
    let sent = 0;
    watches.watch = async function* (requests) {
      for await (const _ of requests) yield (sent++, { events: [{ kv: { value } }] });
    };
    const request = `{"create_request":{"key":"${"A".repeat(10_000)}"}}`;
    const { response, readLine } = open(`${url}/watch`, request.repeat(count));
    await response;
    for (let before = -1; sent > before; await settled()) before = sent;
    expect(sent).toBeLessThan(count / 2);
    expect(getHeldBytes()).toBeLessThan(500_000);
    let received = 0;
    while ((await readLine()) !== undefined) received++;
    expect(received).toBe(count);
  });

  test("translates a large reply in pieces, and reports when it has been sent", async () => {
    const { url, service } = await start();
    const kvs = Array.from({ length: 3000 }, (_, at) => ({
      key: bytes(`${at}`),
      version: 1n,
      value: Buffer.alloc(at % 1000 === 1 ? 2_000_000 : 10, at),
    }));
    const flushed = deferred();
    service.range = (_, { origin }) => {
      setImmediate(() => origin.whenFlushed!(flushed.resolve));
      return { header: {}, kvs, more: true };
    };
    const expected = kvs.map(({ key, value }) => ({
      key: toBase64(key),
      version: "1",
      value: toBase64(value),
    }));
    expect((await post(`${url}/range`, "")).json).toEqual({
      header: {},
      kvs: expected,
      more: true,
    });
    await flushed.promise;
  });

  test("releases a large reply when its client disconnects", async () => {
    const { url, service } = await start({ maxReplyBytes: 50_000_000 });
    let isFlushed = false;
    const kv = { value: Buffer.alloc(1_000_000) };
    service.range = (_, { origin }) => {
      setImmediate(() => origin.whenFlushed!(() => (isFlushed = true)));
      return { kvs: Array.from({ length: 40 }, () => kv) };
    };
    const exchange = open(`${url}/range`, "");
    await exchange.response;
    await settled();
    expect(isFlushed).toBe(false);
    exchange.abort();
    await until(() => isFlushed, "the release of the reply");
  });

  test("serves pages, and hides their unexpected errors", async () => {
    const { url, errors } = await start(
      {},
      {
        pages: {
          "/echo": (query) => query.get("text") ?? { empty: true },
          "/busy": () => Promise.reject(new HttpError(503, "busy")),
          "/broken": () => Promise.reject(new Error("secret")),
        },
      },
    );
    const get = async (path: string, method = "GET"): Promise<string> => {
      const response = await requestHttp(url + path, { version, method });
      return `${response.status} ${response.text}`;
    };
    expect(await get("/echo?text=%C3%A9")).toBe("200 é");
    expect(await get("/echo")).toBe('200 {"empty":true}');
    expect(await get("/echo", "HEAD")).toBe("200 ");
    expect(await get("/echo", "DELETE")).toMatch(/^405/);
    expect(await get("/busy")).toBe("503 busy\n");
    expect(await get("/broken")).toBe("500 internal error\n");
    expect(errors).toMatchObject([{ message: "secret" }]);
  });

  test("rejects web sites, but not other clients that use any host name or content type", async () => {
    const { url } = await start();
    const getStatus = async (headers: Record<string, string>): Promise<number> =>
      (await requestHttp(`${url}/range`, { version, body: "{}", headers })).status;
    const host = { [version === 1 ? "host" : ":authority"]: "kv.example" };
    expect(await getStatus({ ...host, "content-type": "application/x-www-form-urlencoded" })).toBe(
      200,
    );
    expect(await getStatus({ "sec-fetch-mode": "cors" })).toBe(200);
    expect(await getStatus({ "sec-fetch-site": "cross-site" })).toBe(403);
    expect(await getStatus({ origin: "null", "sec-fetch-mode": "navigate" })).toBe(403);
    expect(await getStatus({ origin: "http://evil.example" })).toBe(403);
    expect(await getStatus({ ...host, origin: "http://kv.example" })).toBe(421);
  });

  test("serves a page to its own origin under any host name, as a module script requests it", async () => {
    const { url } = await start({}, { pages: { "/app.js": () => "script" } });
    const headers = { [version === 1 ? "host" : ":authority"]: "kv-1", origin: "http://kv-1" };
    expect((await requestHttp(`${url}/app.js`, { version, method: "GET", headers })).status).toBe(
      200,
    );
  });

  test("completes calls when the server closes, and ends streams with an error", async () => {
    const { url, server, service } = await start();
    const [started, release] = [deferred(), deferred()];
    service.range = () => (started.resolve(), release.promise.then(() => ({ more: true })));
    const [call, stream] = [post(`${url}/range`, ""), open(`${url}/watch`)];
    stream.output.write(cancel(1));
    await Promise.all([started.promise, stream.readLine()]);
    const closed = server.close(100);
    release.resolve();
    expect((await call).json).toEqual({ more: true });
    expect(await stream.readLine()).toContain("shutting down");
    await closed;
  });
});

describe("an HTTP/1.1 connection", () => {
  test("serves pipelined requests in order, also after a rejected body", async () => {
    const client = await rawClient((await start()).port);
    const bodies = ['{"limit":1}', "x".repeat(200_000), '{"limit":3}'];
    client.send(bytes(bodies.map((body) => postHead("/range", body.length) + body).join("")));
    await until(() => text(client.received).includes('"3"'), "the last response");
    expect(text(client.received)).toMatch(/200 OK.*"1".*400 Bad.*200 OK.*"3"/s);
  });

  test.each([
    ["sends nothing", "", { firstRequestTimeoutMs: 20 }],
    ["never completes its headers", "POST /range HTTP/1.1\r\nHo", { firstRequestTimeoutMs: 20 }],
    ["never completes its body", `${postHead("/range", 9)}{`, { frameTimeoutMs: 20 }],
    ["is idle", postHead("/range", 0), { clientIdleTimeoutMs: 20 }],
    ["sends oversized headers", `GET / HTTP/1.1\r\nA: ${"a".repeat(20_000)}`, {}],
    ["sends too many headers", `GET / HTTP/1.1\r\nHost: a\r\n${"A:\r\n".repeat(2000)}\r\n`, {}],
    ["sends garbage", "GET \0\r\n\r\n", {}],
    [
      "pipelines requests without a host",
      "GET / HTTP/1.1\r\n\r\n".repeat(1000),
      { firstRequestTimeoutMs: 0 },
    ],
    [
      "pipelines unknown expectations",
      "GET / HTTP/1.1\r\nHost: a\r\nExpect: x\r\n\r\n".repeat(1000),
      { firstRequestTimeoutMs: 0 },
    ],
    ["pipelines too many requests", postHead("/range", 0).repeat(1000), {}],
  ])("is closed if the client %s", async (_, request, options) => {
    const { port, server, getHeldBytes } = await start(options);
    const client = await rawClient(port);
    client.send(bytes(request));
    await client.ended();
    await until(() => server.connections === 0, "the release of the connection");
    expect(getHeldBytes()).toBe(0);
  });

  test("parses a body of one-byte chunks over many ticks", async () => {
    const client = await rawClient((await start()).port);
    // Each read of the clock spends the budget of a tick.
    const now = vi.spyOn(realEnvironment, "now");
    let clockMs = performance.now();
    now.mockImplementation(() => (clockMs += 20));
    const wait = vi.spyOn(scheduler, "wait");
    closeLater(() => vi.restoreAllMocks());
    const chunks = Array.from(`{${" ".repeat(20_000)}"limit":7}`, (it) => `1\r\n${it}\r\n`).join(
      "",
    );
    client.send(
      bytes(
        `POST /range HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n${chunks}0\r\n\r\n`,
      ),
    );
    await until(() => text(client.received).includes('"7"'), "the response");
    expect(wait.mock.calls.length).toBeGreaterThan(20);
  });

  test("is closed if the client does not read", async () => {
    const { url, watches, errors } = await start({ slowReaderTimeoutMs: 20 });
    watches.watch = async function* () {
      for (;;) yield { cancel_reason: "a".repeat(4000) };
    };
    closeLater(openHttp(`${url}/watch`, { body: "" }).abort);
    await until(() => errors.length > 0, "the timeout");
    expect(errors[0]!.message).toContain("has not read");
  });

  test("counts toward maxConnections before its protocol is known", async () => {
    const { port, server } = await start({ maxConnections: 1 });
    await rawClient(port);
    await until(() => server.connections === 1, "the first connection");
    expect(await (await rawClient(port)).ended()).toBe("RST");
  });
});

test("an unread JSON reply does not block the other calls on its HTTP/2 connection", async () => {
  const { url, service } = await start({ maxOutputBytes: 1_000_000 });
  service.range = ({ limit }) => ({ kvs: [{ value: Buffer.alloc(Number(limit)) }] });
  const session = connect(url).on("error", () => {});
  closeLater(() => session.destroy());
  const call = (limit: number) => {
    const stream = session.request({ ":method": "POST", ":path": "/range" }).on("error", () => {});
    return once(stream.end(JSON.stringify({ limit })), "response");
  };
  await call(3_300_000);
  expect((await call(1))[0]).toHaveProperty(":status", 200);
});

test("only a few rejected requests may stay unfinished on a connection", async () => {
  const session = connect((await start({ frameTimeoutMs: 3_600_000 })).url).on("error", () => {});
  closeLater(() => session.destroy());
  const streams = Array.from({ length: 500 }, () =>
    session
      .request({ ":method": "POST", ":path": "/unknown" })
      .on("error", () => {})
      .resume(),
  );
  const countOpen = () => streams.filter(({ closed }) => !closed).length;
  await until(() => countOpen() <= 64, "the end of the streams");
  expect(countOpen()).toBe(64);
});

describe.runIf(hasOpenssl)("TLS", () => {
  const pki = sharePki();

  test("serves both versions of HTTP and gRPC on one port, with the client's identity", async () => {
    const { url, port, service } = await start({ tls: pki.mutualTls() });
    service.range = (_, { origin }) => ({ more: origin.identity!.subject.endsWith("CN=alice") });
    const tls = { ca: pki.testCa.root.cert, key: pki.alice.key, cert: pki.alice.cert };
    for (const version of [1, 2] as const)
      expect((await requestHttp(`${url}/range`, { version, tls, body: "" })).text).toBe(
        '{"more":true}',
      );
    const secrets = credentials.createSsl(tls.ca, tls.key, tls.cert);
    const { message } = await new GrpcClient(port, "etcdserverpb.KV", secrets).call(
      KVMethods.Range,
      {},
    );
    expect(message).toMatchObject({ more: true });
  });
});
