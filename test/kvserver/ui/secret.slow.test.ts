import { randomBytes } from "node:crypto";
import { expect, onTestFinished, test } from "vitest";
import { command } from "../../../cli/admin.js";
import { AccessMethods } from "../../../proto/index.js";
import { getAdminLink } from "../../support/adminLink.js";
import { startNodes } from "../../support/fixtures.js";
import { freePorts } from "../../support/freePorts.js";
import { InProcessCluster } from "../../support/inProcessCluster.js";
import { runInTerminal } from "../../support/terminal.js";
import { chromiumPath, openPage, startBrowser } from "./browser.js";

test.skipIf(chromiumPath === null).each(["127.0.0.1", "0.0.0.0"])(
  "a holder of the secret logs in with a link to the admin UI on %s",
  async (adminHost) => {
    const secret = randomBytes(32).toString("hex");
    const [adminPort = 0] = await freePorts(1);
    const cluster = await InProcessCluster.start(1, { adminPort, adminHost }, { secret });
    onTestFinished(() => cluster.close());
    await cluster.clerk({ secret }).put("shop/price", "100");
    const browser = await startBrowser();
    onTestFinished(() => browser.close());
    const address = `http://127.0.0.1:${adminPort}/`;
    const { page } = await openPage(browser, `${address}#keys`);
    await page.getByText(`npx mprpc-raft admin link ${address}`).waitFor();
    const { out } = await runInTerminal(command, ["link", address], { env: { KV_SECRET: secret } });
    await page.evaluate(`location.href = ${JSON.stringify(out.trim())}`);
    await page.waitForURL(`${address}#keys`);
    await page.getByRole("link", { name: "shop/" }).waitFor();
    expect(page.url()).not.toContain("token");
  },
);

test.skipIf(chromiumPath === null)(
  "without a secret, a link logs in until an administrator exists, and then a password does",
  async () => {
    const cluster = await startNodes(1, { adminPort: -1 });
    await cluster.clerk().put("shop/price", "100");
    const browser = await startBrowser();
    onTestFinished(() => browser.close());
    const address = `http://127.0.0.1:${cluster.node(0).adminPort}/`;
    const httpCredentials = { username: "root", password: "secret" };
    const { page } = await openPage(browser, `${address}#keys`, { httpCredentials });
    await page.getByText(`npx mprpc-raft admin link ${address}`).waitFor();
    const link = await getAdminLink(cluster.nodesFile, address);
    await page.evaluate(`location.href = ${JSON.stringify(link)}`);
    await page.waitForURL(`${address}#keys`);
    await page.getByRole("link", { name: "shop/" }).waitFor();

    await cluster.call(AccessMethods.Change, {
      set_user: { name: "root", admin: true },
      add_secret: { user: "root", id: Uint8Array.of(1), password: "secret" },
    });
    await page.reload();
    await page.getByRole("link", { name: "shop/" }).waitFor();
    expect(page.url()).toBe(`${address}#keys`);
  },
);
