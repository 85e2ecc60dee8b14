import { setTimeout as sleep } from "node:timers/promises";
import type { Browser, Page } from "playwright-core";
import { afterAll, afterEach, beforeAll, describe, expect, test } from "vitest";
import { command as doctor } from "../../../cli/doctor.js";
import type { Overview } from "../../../cluster/admin/apiTypes.js";
import { eventually } from "../../support/eventually.js";
import { startNodes, startProcesses } from "../../support/fixtures.js";
import { runInTerminal } from "../../support/terminal.js";
import { chromiumPath, openPage, startBrowser } from "./browser.js";

const aboutPeers = /^(no-leader|links-broken|node-(down|unreachable|cut-off|stalled|behind))$/;

/** Collects the findings about connectivity that a node serves during `action`, and until it is healthy again. */
async function collectAlarms(url: string, action: () => Promise<unknown>): Promise<string[]> {
  const alarms = new Set<string>();
  let healthySinceMs = Infinity;
  let isDone = false;
  const done = action().finally(() => (isDone = true));
  await eventually("lasting health", async () => {
    const { findings, faultTolerance } = (await (
      await fetch(`${url}api/overview`)
    ).json()) as Overview;
    for (const { id, node } of findings) if (aboutPeers.test(id)) alarms.add(`${id} ${node}`);
    const nowMs = performance.now();
    healthySinceMs = isDone && faultTolerance === 1 ? Math.min(healthySinceMs, nowMs) : Infinity;
    return nowMs - healthySinceMs > 3_000;
  });
  await done;
  return [...alarms];
}

const waitForHealth = (page: Page) => page.getByRole("heading", { name: "Tolerates 1" }).waitFor();

describe.skipIf(chromiumPath === null)("false alarms", () => {
  let browser: Browser;
  beforeAll(async () => void (browser = await startBrowser()));
  afterEach(() => Promise.all(browser.contexts().map((context) => context.close())));
  afterAll(() => browser?.close());

  test("a node that was frozen blames no peer, and its page warns meanwhile", async () => {
    // The peers close the silent connections after six seconds instead of fifteen.
    const settings = ["keepaliveMs=1000"];
    const cluster = await startProcesses(3, settings, { admin: true });
    const id = await cluster.follower();
    const url = new URL(cluster.adminUrl(id)).href;
    const { page } = await openPage(browser, url);
    await waitForHealth(page);
    cluster.pause(id);
    await page.getByRole("heading", { name: "is slow to respond" }).waitFor();
    await expect.poll(() => page.title()).toContain("⚠");
    expect(await page.locator("main").innerText()).not.toContain("password");
    const link = page.getByRole("link", { name: /^Node \d at/ }).first();
    await link.focus();
    await page.getByRole("heading", { name: "has not responded" }).waitFor();
    expect(await link.and(page.locator(":focus")).count()).toBe(1);

    let report = "";
    const alarms = await collectAlarms(url, async () => {
      cluster.resume(id);
      report = (await runInTerminal(doctor, ["-f", cluster.nodesFile, "--json"])).out;
    });
    expect(alarms).toEqual([]);
    const { findings } = JSON.parse(report) as Overview;
    expect(findings.filter((it) => aboutPeers.test(it.id))).toEqual([]);
  });

  test("a node's return raises no alarm against the others", async () => {
    const cluster = await startNodes(3, { adminPort: -1 });
    const url = `http://127.0.0.1:${cluster.node(0).adminPort}/`;
    const alarms = await collectAlarms(url, async () => {
      await cluster.stop(2);
      await sleep(3_000);
      await cluster.start(2);
    });
    expect(alarms.filter((alarm) => !alarm.endsWith(" 2"))).toEqual([]);
  });

  test("a real loss of the quorum shows, and the links outlast a restart", async () => {
    const cluster = await startProcesses(3, [], { admin: true });
    await cluster.leader();
    const { page } = await openPage(browser, cluster.adminUrl(0));
    await waitForHealth(page);
    for (const id of [1, 2]) cluster.pause(id);
    await page.getByRole("heading", { name: "No leader or quorum" }).waitFor();
    await cluster.stop(0);
    await page.getByRole("heading", { name: "has not responded" }).waitFor();
    cluster.start(0);
    await page.getByRole("heading", { name: "No leader or quorum" }).waitFor();
    expect(await page.getByRole("link", { name: /^Node \d at/ }).count()).toBe(2);
  });

  test("a long cluster name takes one line on a phone", async () => {
    const clusterName = "production-payments-eu-central-1-primary-ledger-2030-blue";
    const cluster = await startNodes(1, { adminPort: -1, clusterName });
    const viewport = { width: 320, height: 600 };
    const { page } = await openPage(browser, `http://127.0.0.1:${cluster.node(0).adminPort}/`, {
      viewport,
    });
    const { height } = (await page.getByText(clusterName).boundingBox())!;
    expect(height).toBeLessThan(30);
    expect(await page.evaluate("document.documentElement.scrollWidth")).toBe(viewport.width);
  });
});
