import { randomBytes } from "node:crypto";
import { Readable } from "node:stream";
import type { Browser, Page } from "playwright-core";
import { afterAll, afterEach, beforeAll, describe, expect, test } from "vitest";
import { Queue } from "../../../clerk/recipes/index.js";
import { command as role } from "../../../cli/role.js";
import { command as user } from "../../../cli/user.js";
import { createAdminToken } from "../../../cluster/admin/http/adminTokens.js";
import { AccessMethods } from "../../../proto/index.js";
import { getAdminLink } from "../../support/adminLink.js";
import { eventually } from "../../support/eventually.js";
import { startNodes, startProcesses } from "../../support/fixtures.js";
import { stallSnapshots } from "../../support/stallSnapshots.js";
import { runInTerminal } from "../../support/terminal.js";
import { chromiumPath, openPage, startBrowser } from "./browser.js";
import { paste } from "./paste.js";
import { expectInView } from "./viewport.js";

async function expectToFit(page: Page): Promise<void> {
  for (const width of [320, 1280]) {
    await page.setViewportSize({ width, height: 800 });
    expect(await page.evaluate("document.documentElement.scrollWidth")).toBe(width);
  }
}

describe.skipIf(chromiumPath === null)("the admin UI in an incident", () => {
  let browser: Browser;
  beforeAll(async () => void (browser = await startBrowser()));
  afterEach(() => Promise.all(browser.contexts().map((context) => context.close())));
  afterAll(() => browser?.close());

  test("every tab links to the other nodes when its node is killed", async () => {
    const cluster = await startProcesses(3, [], { admin: true });
    const urls = [0, 1, 2].map((id) => new URL(cluster.adminUrl(id)).href);
    await cluster.leader();
    const { page } = await openPage(browser, await getAdminLink(cluster.nodesFile, urls[0]!));
    await page.getByRole("heading", { name: "Healthy" }).waitFor();
    expect(await page.getByText("no response from").count()).toBe(0);
    await cluster.stop(0);
    await page.getByRole("heading", { name: "Node 0 has not responded" }).waitFor();
    for (const hash of ["#jobs", "#locks", "#keys?prefix=YQ", ""]) {
      await page.evaluate(`location.hash = "${hash}"`);
      for (const id of [1, 2]) await page.locator(`a[href="${urls[id]}${hash}"]`).waitFor();
    }
    await expectToFit(page);
    const doctor = (await page.locator(".command").textContent())!;
    expect(await paste(`${doctor} || true`)).toContain("Node 0 is not responding");
    await page.getByRole("link", { name: "Node 1 at" }).click();
    await page.getByRole("banner").getByText("node 1").waitFor();
  });

  test("a removed node stays up for an open page, which learns of the removal", async () => {
    const cluster = await startProcesses(3, [], { admin: true });
    const id = await cluster.follower();
    const { page } = await openPage(browser, cluster.adminUrl(id));
    await page.getByRole("heading", { name: "Tolerates 1" }).waitFor();
    const clerk = cluster.clerk();
    await clerk.members.remove(id);
    await clerk.close();
    await page.getByRole("heading", { name: `Node ${id} was removed` }).waitFor();
    expect(await page.getByText("quorum").count()).toBe(0);
    await page.close();
    expect((await cluster.processes.get(id)!.exited).code).toBe(78);
  });

  test("locks are marked as stale without a quorum", async () => {
    const cluster = await startProcesses(3, [], { admin: true });
    await cluster.clerk().lock("import");
    const link = await getAdminLink(cluster.nodesFile, cluster.adminUrl(0));
    const { page } = await openPage(browser, link);
    await page.getByRole("link", { name: "Locks" }).click();
    const row = page.getByRole("row", { name: "import" });
    await row
      .getByRole("cell", { name: /^\d+ s$/ })
      .last()
      .waitFor();
    await Promise.all([cluster.stop(1), cluster.stop(2)]);
    await page.getByRole("status").getByText("The data below may be stale").waitFor();
    await row.getByRole("cell", { name: "unknown" }).waitFor();
    await expectToFit(page);
    // The link disappears with its banner.
    await page.getByRole("status").getByRole("link", { name: "Health" }).press("Enter");
    await page.locator("main:focus").waitFor();
    await page.getByRole("link", { name: "Node 1 at" }).waitFor();
  });

  test("a user who may read only some keys gets the links and the warning too", async () => {
    // The leader must survive a busy machine, but the warning appears only after an election timeout.
    const elections = { minElectionTimeoutMs: 4_000, maxElectionTimeoutMs: 5_000 };
    const cluster = await startNodes(3, { ...elections, adminPort: -1 });
    for (const name of ["ada", "root"])
      await cluster.call(AccessMethods.Change, {
        set_user: { name, admin: name === "root" },
        add_secret: { user: name, id: Uint8Array.of(1), password: "secret" },
      });
    const leader = await cluster.leader();
    const follower = await cluster.follower();
    const [own, other] = [follower, leader].map(
      (id) => `http://127.0.0.1:${cluster.node(id).adminPort}/`,
    );
    const httpCredentials = { username: "ada", password: "secret" };
    const { page } = await openPage(browser, `${own}#locks`, { httpCredentials });
    await page.getByText("Only your own leases").waitFor();
    // The follower still reaches the leader, but gets no entries from it.
    cluster.cutLink(leader, follower);
    await page.getByRole("status").getByText("The data below may be stale").waitFor();
    expect(await page.locator(`a[href="${other}#locks"]`).count()).toBe(1);
  });

  test("a leader that its followers can't connect to has current data", async () => {
    const cluster = await startNodes(3, { adminPort: -1 });
    const leader = await cluster.leader();
    const url = `http://127.0.0.1:${cluster.node(leader).adminPort}/`;
    const { page } = await openPage(browser, await getAdminLink(cluster.nodesFile, url));
    for (const id of [0, 1, 2]) if (id !== leader) cluster.cutLink(id, leader);
    await page
      .getByText(/is cut off/)
      .first()
      .waitFor();
    await page.getByRole("link", { name: "Locks" }).click();
    await page.getByText("No locks are held").waitFor();
    expect(await page.getByText("behind the leader").count()).toBe(0);
  });

  test("the mark of stale data stays in view in a long list", async () => {
    const cluster = await startNodes(1, { adminPort: -1 });
    const clerk = cluster.clerk();
    await Promise.all(Array.from({ length: 100 }, (_, at) => clerk.put(`name-${at}`, "")));
    const url = `http://127.0.0.1:${cluster.node(0).adminPort}/`;
    const { page } = await openPage(browser, await getAdminLink(cluster.nodesFile, url));
    await page.getByRole("link", { name: "Keys" }).click();
    await page.getByRole("link", { name: "name-99" }).focus();
    await cluster.stopAll();
    await page.getByText("Stale data").waitFor();
    await expectInView(page, "text=Stale data");
  });

  test("a node that waits for a password is not called dead, and a canceled prompt stays away", async () => {
    const cluster = await startNodes(1, { adminPort: -1 });
    const url = `http://127.0.0.1:${cluster.node(0).adminPort}/`;
    const { page } = await openPage(browser, url);
    await page.getByRole("heading", { name: "Healthy" }).waitFor();
    const devTools = await page.context().newCDPSession(page);
    const prompts: string[] = [];
    devTools.on("Fetch.authRequired", ({ requestId }) => prompts.push(requestId));
    devTools.on("Fetch.requestPaused", ({ requestId }) => {
      // A poll may have been aborted in the meantime.
      devTools.send("Fetch.continueRequest", { requestId }).catch(() => {});
    });
    const patterns = [{ urlPattern: "*/api/overview" }];
    await devTools.send("Fetch.enable", { handleAuthRequests: true, patterns });
    await cluster.call(AccessMethods.Change, {
      set_user: { name: "root", admin: true },
      add_secret: { user: "root", id: Uint8Array.of(1), password: "secret" },
    });
    await page.getByText("If the browser asks for a password").waitFor();
    expect(await page.title()).not.toContain("⚠");
    // The node may merely be slow, so its data stays.
    expect(await page.locator(".stale").getByRole("region", { name: "Nodes" }).count()).toBe(1);
    await eventually("the prompt", async () => prompts.length > 0);
    await devTools.send("Fetch.continueWithAuth", {
      requestId: prompts[0]!,
      authChallengeResponse: { response: "CancelAuth" },
    });
    await page.getByText("Reload the page to log in").waitFor();
    await page.waitForTimeout(3_000);
    expect(prompts).toHaveLength(1);
  });

  test("a login link outlasts a restart, during which the node knows no users", async () => {
    const secret = randomBytes(32).toString("hex");
    const cluster = await startNodes(1, { adminPort: -1, snapshotLogBytes: 1_000 }, { secret });
    await cluster.clerk({ secret }).put("price", "1".repeat(2_000));
    await eventually("a snapshot", async () => cluster.node(0).raft.status().snapshotIndex > 0);
    // The node admits nobody until it has replayed this change.
    const env = { KV_NODES: cluster.nodesFile, KV_SECRET: secret };
    expect((await runInTerminal(role, ["set", "app", "--read", "app/"], { env })).code).toBe(0);
    const token = createAdminToken(secret, Date.now() + 600_000);
    const { page } = await openPage(
      browser,
      `http://127.0.0.1:${cluster.node(0).adminPort}/#token=${token}`,
    );
    await page.getByRole("link", { name: "Keys" }).click();
    await page.getByRole("link", { name: "price" }).waitFor();
    await cluster.stopAll();
    await page.getByRole("heading", { name: "has not responded" }).waitFor();
    const resume = stallSnapshots("read");
    await cluster.start(0);
    await page.getByRole("heading", { name: "Node 0 is loading its data" }).waitFor();
    resume();
    await cluster.clerk({ secret }).put("later", "");
    await page.getByRole("link", { name: "later" }).waitFor();
    expect(await page.getByText("rejected").count()).toBe(0);
  });

  test("a password ends the notice of an expired link", async () => {
    const secret = randomBytes(32).toString("hex");
    const cluster = await startNodes(1, { adminPort: -1 }, { secret });
    const created = await runInTerminal(user, ["set", "root", "--admin", "--password"], {
      env: { KV_NODES: cluster.nodesFile, KV_SECRET: secret },
      stdin: Readable.from([Buffer.from("root's password\n")]),
    });
    expect(created.code).toBe(0);
    const url = `http://127.0.0.1:${cluster.node(0).adminPort}/`;
    const httpCredentials = { username: "root", password: "root's password" };
    const token = createAdminToken(secret, Date.now());
    const { page } = await openPage(browser, `${url}#token=${token}`, { httpCredentials });
    await page.getByRole("heading", { name: "Healthy" }).waitFor();
    expect(await page.getByText("Your login has expired").count()).toBe(0);
  });

  test.each([true, false])("Health outlasts a login (with a secret: %s)", async (hasSecret) => {
    const secret = randomBytes(32).toString("hex");
    const cluster = await startNodes(1, { adminPort: -1 }, hasSecret ? { secret } : {});
    const url = `http://127.0.0.1:${cluster.node(0).adminPort}/`;
    const foreign = createAdminToken(randomBytes(32).toString("hex"), Date.now() + 1e6);
    const { page } = await openPage(browser, `${url}#token=${foreign}`);
    await page.getByText("The login link was rejected").waitFor();
    // The start of a token is not its expiry time.
    await page.goto("about:blank");
    await page.goto(`${url}#token=${foreign.slice(0, 6)}`);
    await page.getByText("The login link was rejected").waitFor();
    await page.goto(
      `${url}#token=${createAdminToken(secret, Date.now() + (hasSecret ? 1_500 : 0))}`,
    );
    await page.getByText("Your login has expired").waitFor();
    await page.getByRole("heading", { name: "Healthy" }).waitFor();
    expect(await page.title()).not.toContain("⚠");
    await expectToFit(page);
    await cluster.stopAll();
    await page.getByText("The cluster has no other node").waitFor();
  });

  test("a second tab gets the login, and keeps its view", async () => {
    const cluster = await startNodes(1, { adminPort: -1 });
    await cluster.clerk().put("shop/price", "100");
    const url = `http://127.0.0.1:${cluster.node(0).adminPort}/`;
    const { page: early } = await openPage(browser, `${url}#keys`);
    await early.getByText("Served by").waitFor();
    const link = await paste((await early.locator(".command").textContent())!);
    const context = early.context();
    await (await context.newPage()).goto(link);
    const late = await context.newPage();
    await late.goto(`${url}#keys`);
    for (const page of [early, late]) await page.getByRole("link", { name: "shop/" }).waitFor();
    expect(await context.storageState()).toEqual({ cookies: [], origins: [] });
  });

  test("dead letters show their message, and a command that works as pasted", async () => {
    const cluster = await startNodes(1, { adminPort: -1 });
    const queue = new Queue(cluster.clerk(), "mail");
    const ids = ["eve@example.com", `order #${"1".repeat(99)}`, "--it's", "a\tz"];
    for (const id of ids) await queue.enqueue({ to: "<b>eve</b>", body: "é".repeat(999) }, { id });
    const options = { maxAttempts: 1, onError: () => {} };
    const worker = queue.work(() => Promise.reject(new Error("no address")), options);
    await eventually("dead letters", async () => (await queue.counts()).dead === ids.length);
    await worker.stop();
    const url = `http://127.0.0.1:${cluster.node(0).adminPort}/`;
    const link = await getAdminLink(cluster.nodesFile, url);
    const { page } = await openPage(browser, link, { viewport: { width: 320, height: 800 } });
    await page.getByRole("link", { name: "Jobs" }).click();
    const letters = ids.map((id) =>
      page.locator("details", { hasText: id.replace("\t", "\\x09") }),
    );
    expect(await letters[0]!.locator(".message").textContent()).toMatch(/^{"to":"<b>eve.*é…$/);
    const { x, width } = (await letters[1]!.locator(".trouble").boundingBox())!;
    expect(x).toBeLessThan(60);
    expect(x + width).toBeLessThan(320);
    await letters[2]!.locator("summary").click();
    await expectToFit(page);
    for (const letter of letters) {
      const command = await letter.locator(".command").first().textContent();
      expect(await paste(command!)).toBe("retried: 1\n");
    }
  });
});
