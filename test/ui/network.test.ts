import { BlockList } from "node:net";
import { join } from "node:path";
import type { Browser, BrowserContextOptions, Page } from "playwright-core";
import { afterAll, beforeAll, describe, expect, test, vi } from "vitest";
import { freePorts } from "../support/freePorts.js";
import { chromiumPath, openPage, startBrowser } from "./browser.js";
import type { InProcessCluster } from "../support/inProcessCluster.js";
import { addUser, changeAccess, startSecured } from "../support/access.js";

describe.skipIf(chromiumPath === null)("to other machines, the page", () => {
  let cluster: InProcessCluster;
  let browser: Browser;
  let address: string;

  beforeAll(async () => {
    // So the node takes 127.0.0.1 for an address that other machines can reach: see lib/loopback.ts.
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
    // The browser does not know the authority of the cluster.
    const context = { ignoreHTTPSErrors: true, ...options };
    const { page, complaints } = await openPage(browser, `${address}#keys`, context);
    await page.getByRole("link", { name: "shop/" }).waitFor();
    expect(complaints).toEqual([]);
    return page;
  }

  test("shows nothing without a login", async () => {
    const context = await browser.newContext({ ignoreHTTPSErrors: true });
    const answer = await context.request.get(`${address}api/overview`);
    expect(answer.status()).toBe(401);
  });

  test("shows the keys of the user who logs in", async () => {
    const httpCredentials = { username: "ada", password: "ada's password" };
    const page = await keysFor({ httpCredentials });
    expect(await page.getByRole("link", { name: "staff/" }).count()).toBe(0);
    await page.goto(`${address}#keys?key=${Buffer.from("staff/salary").toString("base64url")}`);
    await page.getByText("has no read permission for key").waitFor();
  });

  test("shows the keys of the user whom a certificate names", async () => {
    const folder = cluster.certs("root");
    const files = { certPath: join(folder, "tls.crt"), keyPath: join(folder, "tls.key") };
    const clientCertificates = [{ origin: new URL(address).origin, ...files }];
    const page = await keysFor({ clientCertificates });
    expect(await page.getByRole("link", { name: "staff/" }).count()).toBe(1);
  });
});
