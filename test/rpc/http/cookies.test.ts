import { once } from "node:events";
import { connect } from "node:http2";
import { text } from "node:stream/consumers";
import { expect, test } from "vitest";
import { KV_Stub } from "../../../kvserver/api/etcd/gen/services.js";
import { Metadata, MprpcController } from "../../../rpc/index.js";
import { openGrpcJsChannel } from "../grpc/peers.js";
import { closeLater } from "../support.js";
import { start } from "./support.js";

const json = { "content-type": "application/json" };
const connectPath = "/etcdserverpb.KV/Range";
/** A route can't set cookies, because it prefixes the names of its reply metadata, as grpc-gateway does. */
const paths = [connectPath, "/range"];
const setCookies = ["a=1; Expires=Fri, 01 Jan 2100 00:00:00 GMT", "b=2"];
const city = Buffer.from("city=Zürich").toString("latin1");
const escapedCity = "city=Z%c3%bcrich";

async function startRecording() {
  const running = await start({}, { pages: { "/page": (_, __, headers) => headers["cookie"] } });
  const seen: (string | null)[] = [];
  running.service.range = (_, controller) => {
    // The copy throws for a value that can't be forwarded.
    seen.push(new Metadata([...controller.metadata]).get("cookie"));
    controller.replyMetadata = { "set-cookie": setCookies };
    return {};
  };
  const session = connect(running.url).on("error", () => {});
  closeLater(() => session.destroy());
  return { ...running, seen, session };
}

test.each(paths)("HTTP/2 %s: more cookies than metadata entries are joined", async (path) => {
  const { session, seen } = await startRecording();
  const many = Array.from({ length: 150 }, (_, i) => `c${i}=1`);
  const request = { ":method": "POST", ":path": path, ...json, cookie: [...many, city] };
  const [headers] = await once(session.request(request).end("{}").resume(), "response");
  expect(seen).toEqual([[...many, escapedCity].join("; ")]);
  expect(headers["set-cookie"]).toEqual(path === connectPath ? setCookies : undefined);
});

test.each(paths)("HTTP/1.1 %s: a non-ASCII cookie is percent-encoded", async (path) => {
  const { url, seen } = await startRecording();
  const headers = { ...json, cookie: `sid=1; ${city}` };
  const response = await fetch(url + path, { method: "POST", body: "{}", headers });
  expect(seen).toEqual([`sid=1; ${escapedCity}`]);
  expect(response.headers.getSetCookie()).toEqual(path === connectPath ? setCookies : []);
});

test("a page receives all cookies over HTTP/2", async () => {
  const { session } = await startRecording();
  const page = await text(session.request({ ":path": "/page", cookie: ["a=1", "b=2"] }));
  expect(page.trim()).toBe("a=1; b=2");
});

test("gRPC: cookies are joined in a request, and kept apart in a reply", async () => {
  const { port, seen } = await startRecording();
  const metadata = { cookie: ["a=1", "b=2"] };
  const controller = new MprpcController({ metadata });
  await new KV_Stub(openGrpcJsChannel(port)).Range({}, controller);
  expect([...seen, controller.metadata.get("cookie")]).toEqual(["a=1; b=2", "a=1; b=2"]);
  expect(controller.replyMetadata.getAll("set-cookie")).toEqual(setCookies);
});
