import type { Browser, Page, Route } from "playwright-core";
import { afterAll, afterEach, beforeAll, describe, expect, onTestFinished, test, vi } from "vitest";
import type { Overview } from "../../../cluster/admin/apiTypes.js";
import { LoadMeter } from "../../../cluster/status/loadMeter.js";
import { getAdminLink } from "../../support/adminLink.js";
import { eventually } from "../../support/eventually.js";
import { startNodes } from "../../support/fixtures.js";
import { freePorts } from "../../support/freePorts.js";
import { requestHttp } from "../../support/httpClient.js";
import type { InProcessCluster } from "../../support/inProcessCluster.js";
import { listenOnLoopback } from "../../support/listen.js";
import { stallSnapshots } from "../../support/stallSnapshots.js";
import { chromiumPath, openPage, startBrowser } from "./browser.js";
import { recordedState } from "./recordedStates.js";
import { createStateServer } from "./stateServer.js";

const getUrl = (cluster: InProcessCluster, id: number): string =>
  `http://127.0.0.1:${cluster.node(id).adminPort}/`;

const getCard = (page: Page, name: string) => page.getByRole("region", { name, exact: true });

async function expectToFit(page: Page): Promise<void> {
  for (const width of [320, 1280]) {
    await page.setViewportSize({ width, height: 800 });
    expect(await page.evaluate("document.documentElement.scrollWidth")).toBe(width);
  }
}

/** Expects the same headline on every tab, and nowhere else on it. */
async function expectOnEveryTab(page: Page, headline: string): Promise<void> {
  for (const name of ["Keys", "Jobs", "Locks", "Health"]) {
    await page.getByRole("navigation", { name: "Views" }).getByRole("link", { name }).click();
    await page.locator("[aria-current=page]", { hasText: name }).waitFor();
    expect(await page.locator("h1").allTextContents()).toEqual([expect.stringContaining(headline)]);
    expect(await page.getByText(headline).count()).toBe(1);
  }
}

/** Advances the clock to the next poll, and returns its request, which is left unanswered. */
async function holdNextPoll(page: Page): Promise<Route> {
  let held: Route | undefined;
  await page.route("**/api/overview", (route) => void (held = route), { times: 1 });
  await page.clock.runFor(1_000);
  return eventually("the next poll", async () => held);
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

  /** Opens a recorded state. The page's timers advance only through `page.clock`. */
  async function openRecorded(name: string, changes: Partial<Overview> = {}): Promise<Page> {
    const server = createStateServer();
    onTestFinished(() => server.close().closeAllConnections());
    const { page } = await openPage(browser, "about:blank");
    await page.clock.install({ time: 0 });
    await page.clock.pauseAt(Date.now());
    // Preact runs its effects after a frame and a timer. Without the frame, they need only a tick of the clock.
    await page.addInitScript("requestAnimationFrame = (run) => void Promise.resolve().then(run)");
    const json = { ...recordedState(name).overview, ...changes };
    await page.route("**/api/overview", (route) => route.fulfill({ json }));
    await page.goto(`http://127.0.0.1:${await listenOnLoopback(server)}/${name}/`);
    await eventually("the overview", async () => {
      await page.clock.runFor(1);
      return (await page.getByText("Served by").count()) > 0;
    });
    await page.clock.runFor(1);
    return page;
  }

  test("a node that has not polled its peers yet is connecting, and claims nothing", async () => {
    const page = await openRecorded("connecting");
    await expectOnEveryTab(page, "Connecting");
    expect(await page.getByText("unreachable").count()).toBe(0);
    expect(await page.title()).not.toContain("⚠");
  });

  test("a lost quorum is stated once, in the same words on every tab", async () => {
    const { findings } = recordedState("noLeader").overview;
    const down = recordedState("twoOfFiveGone").overview.findings;
    const page = await openRecorded("noLeader", { findings: [...findings, ...down] });
    await expectOnEveryTab(page, "reads and writes fail");
    await expectToFit(page);
  });

  test("a node that has lost its leader since its last poll is not called healthy", async () => {
    const page = await openRecorded("healthy", { staleCause: "noLeader" });
    await expectOnEveryTab(page, "Node 0 has no leader, so its reads and writes fail");
    expect(await page.getByText("Healthy").count()).toBe(0);
  });

  test("a removed node says so on every tab, also after it has exited", async () => {
    const page = await openRecorded("removed");
    await expectOnEveryTab(page, "Node 0 was removed");
    await (await holdNextPoll(page)).abort();
    await expectOnEveryTab(page, "Node 0 was removed");
    expect(await page.getByText("unreachable").count()).toBe(0);
    await expectToFit(page);
  });

  test("a frozen node is called slow within 3 s, and until it responds promptly", async () => {
    const page = await openRecorded("healthy");
    const slow = page.getByRole("heading", { name: "Node 0 is slow to respond" });
    await page.route("**/livez", () => {});
    const late = await holdNextPoll(page);
    await page.clock.runFor(1_900);
    await expectOnEveryTab(page, "Node 0 is slow to respond");
    await late.fulfill({ json: { ...recordedState("healthy").overview, clusterName: "late" } });
    await page.getByRole("banner").getByText("late").waitFor();
    expect(await slow.count()).toBe(1);
    await page.clock.runFor(1_000);
    await page.getByRole("heading", { name: "Healthy" }).waitFor();
  });

  test("a slow link, a pending listing and a suspended page don't make the node look slow", async () => {
    const page = await openRecorded("healthy");
    await page.route("**/api/keys*", () => {});
    await page.getByRole("link", { name: "Keys" }).click();
    const delays = [() => page.clock.runFor(1_300), () => page.clock.fastForward(60_000)];
    for (const [at, delay] of delays.entries()) {
      const poll = await holdNextPoll(page);
      await delay();
      const clusterName = `poll ${at}`;
      await poll.fulfill({ json: { ...recordedState("healthy").overview, clusterName } });
      await page.getByRole("banner").getByText(clusterName).waitFor();
      expect(await page.getByRole("status").count()).toBe(0);
    }
  });

  test("stale cards are refreshed as soon as the node returns", async () => {
    const page = await openRecorded("healthy");
    await page.getByText("Node 2 joined").waitFor();
    await page.route("**/api/*", (route) => route.abort());
    await page.clock.runFor(5_000);
    await page.getByRole("heading", { name: "has not responded" }).waitFor();
    await page.unroute("**/api/*");
    const events = [{ atMs: Date.now(), kind: "start", text: "Node 0 is back" }];
    await page.route("**/api/timeline", (route) => route.fulfill({ json: { events } }));
    await page.clock.runFor(1_000);
    await page.getByRole("heading", { name: "Healthy" }).waitFor();
    await page.clock.runFor(1);
    await page.getByText("Node 0 is back").waitFor();
    expect(await page.getByText("last update failed").count()).toBe(0);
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
