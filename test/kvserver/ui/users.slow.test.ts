import { Readable } from "node:stream";
import type { Browser, Page } from "playwright-core";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import type { Command } from "../../../cli/commandLine.js";
import { command as role } from "../../../cli/role.js";
import { command as user } from "../../../cli/user.js";
import { freePorts } from "../../support/freePorts.js";
import { InProcessCluster } from "../../support/inProcessCluster.js";
import { runInTerminal } from "../../support/terminal.js";
import { chromiumPath, openPage, startBrowser } from "./browser.js";

describe.skipIf(chromiumPath === null)("with access control enabled, the admin UI", () => {
  let cluster: InProcessCluster;
  let browser: Browser;
  let address: string;

  beforeAll(async () => {
    const [adminPort = 0] = await freePorts(1);
    address = `http://127.0.0.1:${adminPort}/`;
    cluster = await InProcessCluster.start(1, { adminPort });
    const clerk = cluster.clerk();
    for (const key of ["shop/price", "staff/salary"]) await clerk.put(key, "100");
    await run(role, "set seller --read shop/");
    await run(user, "set ada --role seller --before-admin --password", "ada's password");
    await run(user, "set newcomer --password", "new password");
    await run(user, "set root --admin --password", "root's password");
    browser = await startBrowser();
  });

  afterAll(async () => {
    await browser?.close();
    await cluster?.close();
  });

  async function run(command: Command, line: string, password = ""): Promise<void> {
    const stdin = Readable.from([Buffer.from(`${password}\n`)]);
    const ran = await runInTerminal(command, line.split(" "), {
      env: { KV_NODES: cluster.nodesFile },
      stdin,
    });
    expect(ran).toMatchObject({ code: 0, err: "" });
  }

  async function keysOf(username: string, password: string): Promise<Page> {
    const httpCredentials = { username, password };
    const { page } = await openPage(browser, `${address}#keys`, { httpCredentials });
    return page;
  }

  test("shows the keys that the user may read", async () => {
    const root = await keysOf("root", "root's password");
    await root.getByRole("link", { name: "staff/" }).waitFor();
    const ada = await keysOf("ada", "ada's password");
    await ada.getByRole("link", { name: "shop/ 1 key" }).waitFor();
    expect(await ada.getByRole("link", { name: "staff/" }).count()).toBe(0);
  });

  test("does not claim that there are no locks or watchers to a user who can't see them", async () => {
    const page = await keysOf("ada", "ada's password");
    await page.getByRole("link", { name: "Locks" }).click();
    await page.getByText("Only your own leases and watchers are shown.").waitFor();
    expect(await page.getByText(/No (locks are held|watchers)/).count()).toBe(0);
  });

  test("explains why a user sees no keys, and still shows the nodes", async () => {
    const page = await keysOf("newcomer", "new password");
    await page.getByText(/no read permission for any key/).waitFor();
    await page.getByRole("link", { name: "Health" }).click();
    await page.getByRole("heading", { name: "Node 0 is the leader" }).waitFor();
    expect(await page.getByRole("row", { name: "this node" }).count()).toBe(1);
  });
});
