import type { Page } from "playwright-core";
import { describe, expect, test } from "vitest";
import { chromiumPath } from "./browser.js";
import { jobs, keyView, leases } from "./recordedStore.js";
import { useRecordedUi } from "./recordedUi.js";

const hourMs = 3_600_000;
const nowMs = Date.parse("2030-03-01T12:00:00Z");

const getCell = (page: Page, column: string) =>
  page.locator(`td[data-column="${column}"]`).last().innerText();

describe.skipIf(chromiumPath === null)("times in the admin UI", () => {
  const ui = useRecordedUi();

  /** Opens a view on a phone in Berlin, with `json` as the response to `path`. */
  async function open(hash: string, path: RegExp, json: unknown): Promise<Page> {
    const options = { timezoneId: "Europe/Berlin", viewport: { width: 320, height: 800 } };
    const { page } = await ui.open("about:blank", options);
    await page.clock.setFixedTime(nowMs);
    await page.route(path, (route) => route.fulfill({ json }));
    await page.goto(`/healthy/${hash}`);
    return page;
  }

  test("the Jobs tab shows the exact time beside each relative one", async () => {
    const schedule = {
      namespace: "",
      name: "report",
      expression: "0 11 */2 * *",
      timeZone: "UTC",
      nextMs: nowMs + 47 * hourMs,
      lastMs: nowMs - hourMs,
      status: "succeeded",
      error: null,
    };
    const page = await open("#jobs", /api\/jobs/, { ...jobs(nowMs), schedules: [schedule] });
    expect(await getCell(page, "Next run")).toBe("in 1 day 23 hours\n2030-03-03 12:00:00 GMT+1");
    expect(await getCell(page, "Last run")).toBe("1 hour ago\n2030-03-01 12:00:00 GMT+1");
    expect(await getCell(page, "Oldest job")).toBe("10 min\n2030-03-01 12:50:00 GMT+1");
    expect(await page.getByText("It failed").textContent()).toContain("2030-03-01 13:00:00 GMT+1");
    expect(await page.evaluate("document.documentElement.scrollWidth")).toBe(320);
  });

  test("a lease shows its exact TTL and expiry", async () => {
    const list = leases(nowMs);
    Object.assign(list.leases[2]!, { ttlMs: 48 * hourMs + 1500, leftMs: 47 * hourMs });
    const page = await open("#locks", /api\/leases/, list);
    expect(await getCell(page, "TTL")).toBe("2 days 1 s 500 ms");
    expect(await getCell(page, "Expires in")).toBe("1 day 23 hours\n2030-03-03 12:00:00 GMT+1");
  });

  test("a key shows its exact expiry", async () => {
    const query = new URLSearchParams({ key: Buffer.from("version").toString("base64url") });
    const view = { ...keyView(query), ttlMs: 47 * hourMs };
    const page = await open(`#keys?${query.toString()}`, /api\/key\?/, view);
    expect(await page.locator(".facts dd").last().innerText()).toBe(
      "1 day 23 hours\n2030-03-03 12:00:00 GMT+1",
    );
  });

  test("an event has a date unless it is from today", async () => {
    const events = [1, 20].map((hours) => ({
      atMs: nowMs - hours * hourMs,
      kind: "start",
      text: `Started ${hours}`,
    }));
    const page = await open("", /api\/timeline/, { events });
    await page.getByText("Started 20").waitFor();
    const times = page.getByRole("region", { name: "Recent events" }).locator("time");
    expect(await times.allInnerTexts()).toEqual(["12:00:00", "2030-02-28 17:00:00"]);
    expect(await getCell(page, "Uptime")).toMatch(/\n\d{4}-\d\d-\d\d \d\d:\d\d:\d\d GMT\+\d$/);
  });
});
