import { once } from "node:events";
import { get, type IncomingMessage } from "node:http";
import { PassThrough, Readable } from "node:stream";
import { expect, test } from "vitest";
import { RpcError, RpcStatus } from "../../../rpc/index.js";
import { requestHttp } from "../../support/httpClient.js";
import { until } from "../support.js";
import { start } from "./support.js";

test("an idle source of server-sent events is closed when its client leaves", async () => {
  const events = new PassThrough({ objectMode: true });
  events.write(1);
  const { url } = await start({}, { pages: { "/events": () => events } });
  const [response] = (await once(get(`${url}/events`), "response")) as [IncomingMessage];
  expect(String(await once(response, "data"))).toBe("data: 1\n\n");
  response.destroy();
  await until(() => events.destroyed, "the source to close");
});

test("an RpcError among server-sent events counts as thrown", async () => {
  const events = Readable.from([new RpcError(RpcStatus.NOT_FOUND, "no such feed")]);
  const { url } = await start({}, { pages: { "/events": () => events } });
  expect(await requestHttp(`${url}/events`)).toMatchObject({ status: 404, text: "no such feed\n" });
});

test("an RpcError that a page returns counts as thrown", async () => {
  const error = new RpcError(RpcStatus.NOT_FOUND, "no such feed");
  const { url } = await start({}, { pages: { "/feed": () => error } });
  expect(await requestHttp(`${url}/feed`)).toMatchObject({ status: 404, text: "no such feed\n" });
});
