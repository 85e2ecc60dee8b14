import type { Browser, Page } from "playwright-core";
import { afterAll, afterEach, beforeAll, describe, expect, onTestFinished, test, vi } from "vitest";
import { LoadMeter } from "../../../cluster/status/loadMeter.js";
import { getAdminLink } from "../../support/adminLink.js";
import { eventually } from "../../support/eventually.js";
import { startNodes } from "../../support/fixtures.js";
import { freePorts } from "../../support/freePorts.js";
import { requestHttp } from "../../support/httpClient.js";
import type { InProcessCluster } from "../../support/inProcessCluster.js";
import { stallSnapshots } from "../../support/stallSnapshots.js";
import { chromiumPath, openPage, startBrowser } from "./browser.js";

const getUrl = (cluster: InProcessCluster, id: number): string =>
  `http://127.0.0.1:${cluster.node(id).adminPort}/`;

const getCard = (page: Page, name: string) => page.getByRole("region", { name, exact: true });

async function expectToFit(page: Page): Promise<void> {
  for (const width of [320, 1280]) {
    await page.setViewportSize({ width, height: 800 });
    expect(await page.evaluate("document.documentElement.scrollWidth")).toBe(width);
  }
}

describe.skipIf(chromiumPath === null)("the Health tab", () => {
  let browser: Browser;
  beforeAll(async () => void (browser = await startBrowser()));
  afterEach(() => Promise.all(browser.contexts().map((context) => context.close())));
  afterAll(() => browser?.close());

  test("a lagging survivor says that reads and writes fail, and marks its figures", async () => {
    const cluster = await startNodes(3, { adminPort: -1 });
    const clerk = cluster.clerk();
    await clerk.put("early", "");
    const survivor = await cluster.follower();
    await eventually("the first key", async () => cluster.node(survivor).server.status.keys === 1);
    const { page } = await openPage(browser, getUrl(cluster, survivor));
    await page.getByRole("heading", { name: "Healthy" }).waitFor();
    expect(await page.getByText(/stale|last known|Only the nodes/).count()).toBe(0);

    const usage = getCard(page, "Usage");
    const keys = usage.locator("dt:text-is('Keys') + dd");
    cluster.cutOffRaft(survivor);
    await clerk.put("late", "");
    // The leader's figures are current, even on a node that lags.
    await keys.getByText("2").waitFor();
    expect(await usage.getByText("stale").count()).toBe(0);

    await cluster.stopAll(survivor);
    await page.getByRole("heading", { level: 1, name: "reads and writes fail" }).waitFor();
    await usage.getByText(`These figures may be stale: they are node ${survivor}'s own`).waitFor();
    expect(await keys.textContent()).toBe("1");
    await getCard(page, "Nodes").getByText("last known term").waitFor();
    await getCard(page, "Expiry and capacity forecast").getByText("Only the nodes").waitFor();
    await expectToFit(page);
  });

  test("links to unreachable nodes are marked, and come last", async () => {
    const cluster = await startNodes(3, { adminPort: -1 });
    await cluster.leader();
    const { page } = await openPage(browser, getUrl(cluster, 0));
    await page.getByRole("heading", { name: "Healthy" }).waitFor();
    await cluster.stop(1);
    await page.getByRole("heading", { name: "available, but node 1 is not responding" }).waitFor();
    await getCard(page, "Nodes").getByText("unreachable").first().waitFor();
    await cluster.stop(0);
    await page.getByRole("heading", { name: "Node 0 has not responded" }).waitFor();
    expect(await page.getByRole("status").getByRole("listitem").allTextContents()).toEqual([
      expect.stringMatching(/^Node 2 at/),
      expect.stringMatching(/^was unreachable Node 1 at/),
    ]);
    await expectToFit(page);
  });

  test("the reads of the admin UI are not counted", async () => {
    // The test starts the measurement intervals, instead of the node's timer.
    const advance = Reflect.get(LoadMeter.prototype, "advance");
    const spy = vi.spyOn(LoadMeter.prototype, "advance").mockImplementation(() => {});
    onTestFinished(() => spy.mockRestore());
    const cluster = await startNodes(1, { adminPort: -1 });
    const meter = spy.mock.contexts[0] as LoadMeter;
    const clerk = cluster.clerk();
    await clerk.put("price", "100");
    // A holder reads its key at each renewal, so none may fall within the test.
    await clerk.lock("import", { ttlMs: 3_600_000 });
    // A report spans two intervals.
    advance.call(meter);
    advance.call(meter);
    const link = await getAdminLink(cluster.nodesFile, getUrl(cluster, 0));
    const { page } = await openPage(browser, link);
    for (const [name, path] of [
      ["Keys", "keys"],
      ["price", "key"],
      ["Jobs", "jobs"],
      ["Locks", "leases"],
    ]) {
      const read = page.waitForResponse((it) => new URL(it.url()).pathname === `/api/${path}`);
      await page.getByRole("link", { name: name! }).first().click();
      expect((await read).status()).toBe(200);
    }
    advance.call(meter);
    expect(meter.report.readsPerS).toBe(0);
    await clerk.get("price");
    advance.call(meter);
    expect(meter.report.readsPerS).toBeGreaterThan(0);
  });

  test("the page of a starting node outlasts its port, and then loads the requested view", async () => {
    const [adminPort] = await freePorts(1);
    const cluster = await startNodes(1, { adminPort: adminPort!, snapshotLogBytes: 1_000 });
    const url = getUrl(cluster, 0);
    await cluster.clerk().put("key", "v".repeat(2_000));
    await eventually("a snapshot", async () => cluster.node(0).raft.status().snapshotIndex > 0);
    await cluster.stop(0);
    const resume = stallSnapshots("verify");
    const started = cluster.start(0);
    const response = await eventually("the port", () => requestHttp(url).catch(() => undefined));
    expect(response.status).toBe(503);

    const { page } = await openPage(browser, `${url}#keys`);
    await page.getByText("the node is verifying its data directory").waitFor();
    await expectToFit(page);
    // The port is closed for a moment after each step of the start.
    await page.route(url, (route) => route.abort());
    await page.getByText("the node is not responding").waitFor();
    await page.unroute(url);
    resume();
    await started;
    await page.locator("[aria-current=page]", { hasText: "Keys" }).waitFor();
  });
});
