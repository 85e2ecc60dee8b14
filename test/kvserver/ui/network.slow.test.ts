import { BlockList } from "node:net";
import { join } from "node:path";
import type { Browser, BrowserContextOptions, Page } from "playwright-core";
import { afterAll, beforeAll, describe, expect, test, vi } from "vitest";
import { addUser, changeAccess, startSecured } from "../../support/access.js";
import { freePorts } from "../../support/freePorts.js";
import type { InProcessCluster } from "../../support/inProcessCluster.js";
import { chromiumPath, openPage, startBrowser } from "./browser.js";

describe.skipIf(chromiumPath === null)("on a non-loopback address, the admin UI", () => {
  let cluster: InProcessCluster;
  let browser: Browser;
  let address: string;

  beforeAll(async () => {
    // Makes the node treat 127.0.0.1 as a non-loopback address. See lib/address.ts.
    vi.spyOn(BlockList.prototype, "check").mockReturnValue(false);
    const [adminPort] = await freePorts(1);
    address = `https://127.0.0.1:${adminPort}/`;
    cluster = await startSecured(1, { adminPort });
    await addUser(cluster, "ada", [{ prefix: Buffer.from("shop/"), read: true }]);
    const secret = { user: "ada", id: Buffer.from("1"), password: "ada's password" };
    await changeAccess(cluster, { add_secret: secret });
    const clerk = cluster.clerkAs("root");
    for (const key of ["shop/price", "staff/salary"]) await clerk.put(key, "100");
    browser = await startBrowser();
  });

  afterAll(async () => {
    await browser?.close();
    await cluster?.close();
    vi.restoreAllMocks();
  });

  async function keysFor(options: BrowserContextOptions): Promise<Page> {
    // The browser does not trust the cluster's CA.
    const context = { ignoreHTTPSErrors: true, ...options };
    const { page, warnings } = await openPage(browser, `${address}#keys`, context);
    await page.getByRole("link", { name: "shop/ 1 key" }).waitFor();
    expect(warnings).toEqual([]);
    return page;
  }

  test("shows nothing without a login", async () => {
    const context = await browser.newContext({ ignoreHTTPSErrors: true });
    const response = await context.request.get(`${address}api/overview`);
    expect(response.status()).toBe(401);
  });

  test("shows the keys of the logged-in user", async () => {
    const httpCredentials = { username: "ada", password: "ada's password" };
    const page = await keysFor({ httpCredentials });
    expect(await page.getByRole("link", { name: "staff/" }).count()).toBe(0);
    await page.goto(`${address}#keys?key=${Buffer.from("staff/salary").toString("base64url")}`);
    await page.getByText("has no read permission for key").waitFor();
  });

  test("shows the keys of the user identified by a client certificate", async () => {
    const directory = cluster.certs("root");
    const files = { certPath: join(directory, "tls.crt"), keyPath: join(directory, "tls.key") };
    const clientCertificates = [{ origin: new URL(address).origin, ...files }];
    const page = await keysFor({ clientCertificates });
    expect(await page.getByRole("link", { name: "staff/" }).count()).toBe(1);
  });
});
