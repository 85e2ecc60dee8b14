import { randomBytes } from "node:crypto";
import { createServer, request } from "node:http";
import { pipeline } from "node:stream";
import { expect, onTestFinished, test } from "vitest";
import { command } from "../../../cli/admin.js";
import { startNodes } from "../../support/fixtures.js";
import { freePorts } from "../../support/freePorts.js";
import { listenOnLoopback } from "../../support/listen.js";
import { runInTerminal } from "../../support/terminal.js";
import { chromiumPath, openPage, startBrowser } from "./browser.js";

/** Like nginx, removes the prefix, replaces Host, and forwards the other headers. Returns the proxy's URL. */
async function startProxy(prefix: string, port: number): Promise<string> {
  const proxy = createServer(({ url = "", headers }, response) => {
    if (!url.startsWith(prefix)) {
      response.writeHead(404).end();
      return;
    }
    const target = new URL(`http://127.0.0.1:${port}/${url.slice(prefix.length)}`);
    request(target, { headers: { ...headers, host: target.host } }, (reply) =>
      pipeline(reply, response.writeHead(reply.statusCode!, reply.headers), () => {}),
    )
      .on("error", () => response.destroy())
      .end();
  });
  onTestFinished(() => proxy.close().closeAllConnections());
  return `http://127.0.0.1:${await listenOnLoopback(proxy)}${prefix}`;
}

test.skipIf(chromiumPath === null).each([
  { prefix: "/", hasSecret: false },
  { prefix: "/store/", hasSecret: true },
])("the admin UI works behind a reverse proxy: %j", async ({ prefix, hasSecret }) => {
  const secret = randomBytes(32).toString("hex");
  const security = hasSecret ? { secret } : {};
  const [adminPort = 0] = await freePorts(1);
  const cluster = await startNodes(1, { adminPort }, security);
  await cluster.clerk(security).put("shop/price", "100");
  const address = await startProxy(prefix, adminPort);
  const browser = await startBrowser();
  onTestFinished(() => browser.close());
  expect((await fetch(`${address}api/keys`)).status).toBe(403);
  const env = hasSecret ? { KV_SECRET: secret } : { KV_NODES: cluster.nodesFile };
  const { out } = await runInTerminal(command, ["link"], { env });
  const { page } = await openPage(browser, address + new URL(out).hash);
  // The tab appears with the first overview.
  await page.getByRole("link", { name: "Keys" }).click();
  await page.getByRole("link", { name: "shop/" }).waitFor();
  expect(page.url()).toBe(`${address}#keys`);
});
