import { once } from "node:events";
import { get, type IncomingMessage } from "node:http";
import { PassThrough } from "node:stream";
import { expect, test } from "vitest";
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
