import { describe, expect, test } from "vitest";
import { uiAssets } from "../../../cluster/admin/gen/uiAssets.js";
import { maxListed } from "../../../kvserver/api/admin/storeApiTypes.js";
import { eventually } from "../../support/eventually.js";
import { chromiumPath } from "./browser.js";
import { recordedState, stateNames } from "./recordedStates.js";
import { keyView, leases } from "./recordedStore.js";
import { useRecordedUi } from "./recordedUi.js";

test("the admin UI bundle is small enough for a slow connection", () => {
  const sizes = Object.values(uiAssets).map((text) => Buffer.byteLength(text));
  expect(sizes.reduce((sum, size) => sum + size, 0)).toBeLessThan(120 * 1024);
});

describe.skipIf(chromiumPath === null)("the admin UI", () => {
  const ui = useRecordedUi();

  test("shows how often an event has occurred", async () => {
    const name = stateNames.find((it) => recordedState(it).events.some(({ history }) => history));
    const { page } = await ui.open(`/${name}/`);
    expect(await page.getByText("Node 1 is overloaded").textContent()).toContain(
      "(7 times, first ",
    );
  });

  test.each(stateNames)("shows the diagnosis first: %s", async (name) => {
    const { page, warnings } = await ui.open(`/${name}/`);
    const { sentence, findings, verdict } = recordedState(name).overview;
    await page.getByRole("heading", { level: 1, name: sentence }).waitFor();
    const text = (await page.getByRole("status").textContent())!.toLowerCase();
    for (const { id, what, why } of findings) {
      expect(text).toContain(`npx mprpc-raft docs troubleshooting ${id}`);
      expect(text).toContain(what.toLowerCase());
      expect(text).toContain(`${why}.What to do: `.toLowerCase());
    }
    await eventually("the tab title", async () => (await page.title()).includes("node 0"));
    expect((await page.title()).startsWith("⚠")).toBe(!["ok", "notice"].includes(verdict));
    expect(warnings).toEqual([]);
  });

  test("shows a custom state machine's name and backlog, and none of the store's views", async () => {
    const { page } = await ui.open("/stuckStateMachine/#keys");
    await page.getByText("State machine “counter”").waitFor();
    // It has no name, so the start of its ID identifies it.
    await page.getByRole("banner").getByText("cluster 5f0c2a9e").waitFor();
    await page.getByRole("cell", { name: "4,711" }).waitFor();
    expect(await page.getByRole("navigation").getByRole("link").allTextContents()).toEqual([
      "Health",
    ]);
  });

  test("lists unreachable nodes and broken links, even without a leader", async () => {
    const { page } = await ui.open("/noLeader/");
    await page.getByRole("heading", { level: 1, name: "no leader" }).waitFor();
    expect(await page.getByRole("row", { name: "unreachable" }).count()).toBe(3);
    const matrix = page.getByRole("region", { name: "Connectivity" });
    const countLinks = (name: RegExp) => matrix.getByRole("img", { name }).count();
    expect(await countLinks(/^Node [01] reaches node [01]$/)).toBe(2);
    expect(await countLinks(/^Node [01] can't reach node [234]: the request timed out$/)).toBe(6);
    expect(await countLinks(/^It is unknown whether node [234] reaches/)).toBe(12);
  });

  test("reports that its node is unreachable, and links to the other nodes", async () => {
    const { page } = await ui.open("/healthy/");
    await page.getByText("Healthy").waitFor();
    await page.context().setOffline(true);
    ui.server.closeAllConnections();
    await page.getByRole("heading", { name: "Node 0 has not responded since" }).waitFor();
    expect(await page.getByRole("status").textContent()).toContain(
      "ssh -L 30016:127.0.0.1:30016 10.0.0.12",
    );
    await page.context().setOffline(false);
    await page.getByRole("heading", { name: "Healthy" }).waitFor();
  });

  test("does not advise a command that needs a running node when the only embedded node is down", async () => {
    const { overview } = recordedState("healthy");
    const json = { ...overview, isEmbedded: true, nodes: overview.nodes.slice(0, 1) };
    const { page } = await ui.open("about:blank");
    await page.route("**/api/overview", async (route) => {
      await page.route(/livez|api/, (later) => later.abort());
      await route.fulfill({ json });
    });
    await page.goto("/healthy/");
    await page.getByText("The cluster has no other node").waitFor();
    expect(await page.getByRole("status").textContent()).not.toContain("doctor");
  });

  test("has no layout shift when its numbers update", async () => {
    const { page } = await ui.open("/slowDisk/");
    await page.getByText("Node 2 joined").waitFor();
    await page.getByText("Storage quota is reached").waitFor();
    // Certificates that expire in a year or more are not worth a line.
    expect(await page.getByText("certificate").count()).toBe(0);
    await page.evaluate(`
      globalThis.moved = [];
      new PerformanceObserver((list) => {
        const nodes = list.getEntries().flatMap(({ sources }) => sources.map(({ node }) => node));
        moved.push(...nodes.map((node) => node?.parentElement?.outerHTML));
      }).observe({ type: "layout-shift" });
    `);
    const revision = page.locator("dt", { hasText: "Revision" }).locator("+ dd");
    for (let change = 0; change < 3; change++) {
      const before = await revision.textContent();
      await eventually("a change", async () => (await revision.textContent()) !== before);
    }
    expect(await page.evaluate("moved")).toEqual([]);
  });

  test("shows the metrics at a time selected with the arrow keys", async () => {
    const { page } = await ui.open("/flood/");
    const total = page.getByRole("row", { name: "total" }).getByRole("cell").nth(1);
    await page.getByRole("table", { name: "Write latency" }).focus();
    await eventually("a time before the load spike", async () => {
      await page.keyboard.press("ArrowLeft");
      return /^\d\.\d ms$/.test((await total.textContent()) ?? "");
    });
    expect(await page.getByRole("region", { name: "Requests" }).textContent()).toMatch(
      /at \d\d:\d\d:\d\dWrites per second/,
    );
    await page.keyboard.press("Escape");
    expect(await total.textContent()).toMatch(/^\d{3} ms$/);
  });

  test("finds a key using only the keyboard", async () => {
    const { page } = await ui.open("/healthy/");
    await page.getByText("Healthy").waitFor();
    await page.keyboard.press("/");
    await page.locator("input:focus").waitFor();
    await page.keyboard.type("config/f");
    await page.getByRole("link", { name: "f", exact: true }).waitFor();
    await page.getByRole("link", { name: "features/ 2 keys" }).focus();
    await page.keyboard.press("Enter");
    await page.getByRole("link", { name: "dark-mode" }).focus();
    await page.keyboard.press("ArrowDown");
    await page.keyboard.press("Enter");
    await page.getByRole("heading", { name: "config/features/search" }).waitFor();
    expect(await page.locator("pre").first().textContent()).toBe("false");
    await page.goBack();
    await page.goBack();
    await eventually("the keys with the typed prefix", async () => {
      return (await page.getByRole("searchbox").inputValue()) === "config/f";
    });
  });

  test("formats JSON without changing it, and links back to the prefixes and their sizes", async () => {
    const { page } = await ui.open("/healthy/#keys");
    await page.getByRole("link", { name: "config/ 4 keys" }).click();
    await page.getByRole("link", { name: "limits" }).click();
    const value = page.locator("pre").first();
    expect(await value.textContent()).toBe(
      '{\n  "id": 9007199254740993,\n  "tiers": [\n    "a, b: {c}",\n    {}\n  ],\n  "isStrict": true\n}',
    );
    await page.getByRole("button", { name: "Show raw" }).click();
    await page.getByRole("button", { name: "Format JSON" }).waitFor();
    expect(await value.textContent()).not.toContain("\n");
    const breadcrumbs = page.getByRole("navigation", { name: "Breadcrumb" }).getByRole("link");
    expect(await breadcrumbs.allTextContents()).toEqual(["All keys", "config/"]);
    await breadcrumbs.first().click();
    await page.getByRole("link", { name: "orders/ ≥ 256,002 keys ≥ 24.0 MiB" }).waitFor();
    await page.getByRole("button", { name: "Continue counting" }).click();
    await page.getByRole("link", { name: "orders/ 320,002 keys 30.0 MiB" }).waitFor();
  });

  test("renders untrusted keys and values as text", async () => {
    const { page, warnings } = await ui.open("/healthy/#keys");
    await page.getByRole("link", { name: "guests/" }).click();
    await page.getByRole("link", { name: "<script>" }).click();
    await page.getByRole("link", { name: "onerror" }).click();
    await page.getByRole("heading", { name: "<script>" }).waitFor();
    expect(await page.locator("pre").first().textContent()).toContain("<img src=x onerror=");
    expect(await page.title()).toBe("production · node 0 · mprpc-raft");
    expect(warnings).toEqual([]);
  });

  test("shows lock holders and watchers", async () => {
    const { page } = await ui.open("/healthy/#locks");
    const lock = page.getByRole("row", { name: "locks/import" });
    await lock.waitFor();
    expect((await lock.getByRole("cell").allTextContents()).slice(1, 5)).toEqual([
      expect.stringContaining("worker-2, PID 4711"),
      "import",
      "3 min 20 s",
      "4",
    ]);
    await page.getByRole("cell", { name: "≥ 2 hours" }).waitFor();
    const watcher = page.getByRole("row", { name: "10.0.7.4:40112" });
    expect(await watcher.getByRole("cell").allTextContents()).toEqual([
      "config/*",
      "10.0.7.4:40112",
      "search",
      "0",
    ]);
  });

  test("lists leases with only reserved keys last, by their first key and a count", async () => {
    const { page } = await ui.open("/healthy/");
    const list = leases(Date.now());
    const reserved = [1, 5, maxListed.keysPerLease].map((length) => ({
      ...list.leases[2]!,
      id: `${length}`,
      keys: Array.from({ length }, (_, at) => `.mprpc/k${at}`),
      hasOnlyReservedKeys: true,
    }));
    list.leases.unshift(...reserved);
    await page.route("**/api/leases", (route) => route.fulfill({ json: list }));
    await page.goto("/healthy/#locks");
    const cells = page.locator("section", { hasText: "Other leases" }).locator("td:first-child");
    await cells.first().waitFor();
    expect(await cells.allInnerTexts()).toEqual([
      "services/search/10.0.7.4\nservices/search/10.0.7.4/load",
      ".mprpc/k0",
      ".mprpc/k0\n5 keys",
      ".mprpc/k0\n≥ 20 keys",
    ]);
  });

  test("says that the locks are stale when its node stops responding", async () => {
    const { page } = await ui.open("/healthy/#locks");
    await page.getByRole("row", { name: "locks/import" }).waitFor();
    await page.route("**/api/leases", (route) => route.abort());
    expect(await page.getByText("is not responding").textContent()).toContain("stale");
  });

  test.each([
    { path: "series", card: "Write latency" },
    { path: "timeline", card: "Recent events" },
    { path: "forecast", card: "Expiry and capacity forecast" },
  ])("marks a card of Health as stale when its request fails: $card", async ({ path, card }) => {
    const { page } = await ui.open("/healthy/");
    await page.getByText("Healthy").waitFor();
    await page.waitForResponse(`**/api/${path}`);
    await page.route(`**/api/${path}`, (route) => route.fulfill({ status: 429, body: "Busy." }));
    const notice = page.getByRole("region", { name: card }).getByText("Busy.");
    expect(await notice.textContent()).toContain("stale");
  });

  test("names the status of a proxy's error page, instead of showing its source", async () => {
    const { page } = await ui.open("/healthy/");
    const reply = { status: 414, contentType: "text/html", body: "<html><h1>nginx</h1></html>" };
    await page.route("**/api/key?*", (route) => route.fulfill(reply));
    await page.goto("/healthy/#keys?key=eA");
    expect(await page.locator(".key .trouble").textContent()).toMatch(/status 414 .*Too Long\.$/);
  });

  test("does not show the previous key while the selected one loads", async () => {
    const { page } = await ui.open("/healthy/#keys");
    await page.getByRole("link", { name: "config/ 4 keys" }).click();
    await page.getByRole("link", { name: "features/" }).click();
    await page.getByRole("link", { name: "dark-mode" }).click();
    const heading = page.getByRole("heading", { name: "dark-mode" });
    await heading.waitFor();
    await page.route("**/api/key?*", () => {});
    await page.getByRole("link", { name: "search" }).click();
    await page.locator("[aria-current=true]", { hasText: "search" }).waitFor();
    expect(await heading.count()).toBe(0);
  });

  test("says when a list may be incomplete", async () => {
    const { page } = await ui.open("/healthy/");
    const list = leases(Date.now());
    list.leases[0]!.keys = Array.from({ length: maxListed.keysPerLease }, (_, at) => `k${at}`);
    list.watchers = Array.from({ length: maxListed.watchers }, () => list.watchers[0]!);
    await page.route("**/api/leases", (route) => route.fulfill({ json: list }));
    await page.goto("/healthy/#locks");
    await page.getByText("Only 20 keys of each lease are examined").waitFor();
    await page.getByText("the 1,000 with the most lag").waitFor();

    const view = keyView(new URLSearchParams({ key: btoa("config/limits") }))!;
    view.history = Array.from({ length: maxListed.versions }, (_, at) => ({
      revision: view.revision - at,
      value: "",
      isTruncated: false,
    }));
    await page.route("**/api/key?*", (route) => route.fulfill({ json: view }));
    await page.goto("/healthy/#keys?key=eA");
    expect(await page.getByText("Only the latest").textContent()).toContain("50 versions");
  });

  test("keeps the period on the last line of a wrapped command", async () => {
    const viewport = { width: 320, height: 800 };
    const { page } = await ui.open("/expiredCertificate/", { viewport });
    const command = page.locator(".findings code").last();
    const [code, paragraph] = [
      await command.boundingBox(),
      await page.locator(".findings p").last().boundingBox(),
    ];
    expect(paragraph!.y + paragraph!.height - code!.y - code!.height).toBeLessThan(10);
  });

  test("fits on a phone", async () => {
    const viewport = { width: 390, height: 844 };
    const { page } = await ui.open("/twoOfFiveGone/", { viewport });
    for (const view of ["Health", "Keys", "Jobs", "Locks and watchers"]) {
      await page.getByRole("link", { name: view }).click();
      await page.getByRole("main").locator("section").first().waitFor();
      expect(await page.evaluate("document.documentElement.scrollWidth")).toBe(viewport.width);
    }
  });
});
