import type { Browser, Page } from "playwright-core";
import { afterAll, afterEach, beforeAll, describe, expect, test } from "vitest";
import type { Clerk } from "../../../clerk/index.js";
import { Queue } from "../../../clerk/recipes/index.js";
import { getAdminLink } from "../../support/adminLink.js";
import { eventually } from "../../support/eventually.js";
import { startNodes } from "../../support/fixtures.js";
import { chromiumPath, openPage, press, startBrowser } from "./browser.js";
import { expectInView, getScroll, scroll } from "./viewport.js";

const expectFocus = (page: Page, hasText: string) =>
  page.locator(":is(a, summary, pre):focus", { hasText }).waitFor();

/** Counts the elements within `selector` that the Tab key reaches. */
const countTabStops = (page: Page, selector: string) =>
  page.evaluate(
    `[...document.querySelectorAll("${selector} *")].filter((it) => it.tabIndex >= 0 && it.checkVisibility()).length`,
  );

/** Adds dead letters, the last of which is the newest. */
async function fail(queue: Queue<object>, ids: readonly string[]): Promise<void> {
  const options = { maxAttempts: 1, onError: () => {} };
  const worker = queue.work(() => Promise.reject(new Error("no address")), options);
  for (const id of ids) {
    const { dead } = await queue.counts();
    await queue.enqueue({}, { id });
    await eventually("a dead letter", async () => (await queue.counts()).dead > dead);
  }
  await worker.stop();
}

async function put(clerk: Clerk, from: number, to: number): Promise<void> {
  for (let count = from; count <= to; count++) await clerk.put("k", `value ${count}.`);
}

describe.skipIf(chromiumPath === null)("the admin UI by keyboard", () => {
  let browser: Browser;
  beforeAll(async () => void (browser = await startBrowser()));
  afterEach(() => Promise.all(browser.contexts().map((context) => context.close())));
  afterAll(() => browser?.close());

  async function open(view: string, fill: (clerk: Clerk) => Promise<unknown>) {
    const cluster = await startNodes(1, { adminPort: -1 });
    const clerk = cluster.clerk();
    await fill(clerk);
    const url = `http://127.0.0.1:${cluster.node(0).adminPort}/`;
    const { page } = await openPage(browser, await getAdminLink(cluster.nodesFile, url));
    await page.waitForURL(url);
    await page.goto(url + view);
    return { page, clerk };
  }

  test("the dead letters of all queues are one tab stop", async () => {
    const { page } = await open("#jobs", async (clerk) => {
      await fail(new Queue(clerk, "mail"), ["mail-1", "mail-2"]);
      await fail(new Queue(clerk, "sms"), ["sms-1", "sms-2"]);
    });
    await page.locator("summary", { hasText: "sms-1" }).waitFor();
    expect(await countTabStops(page, "main")).toBe(1);
    await page.getByRole("link", { name: "Locks" }).focus();
    await press(page, "Tab");
    await expectFocus(page, "mail-2");
    await press(page, "ArrowDown", "ArrowDown");
    await expectFocus(page, "sms-2");
    // The stack follows the copy button. The arrow keys scroll it, instead of leaving it.
    await press(page, "Enter", "Tab", "Tab", "ArrowDown");
    await page.locator("pre:focus").waitFor();
    await press(page, "Shift+Tab", "Shift+Tab", "End");
    await expectFocus(page, "sms-1");
  });

  test("the errors of delayed jobs are one tab stop", async () => {
    const { page } = await open("#jobs", async (clerk) => {
      for (const name of ["mail", "sms"]) {
        const queue = new Queue(clerk, name);
        const options = { backoffMs: 600_000, onError: () => {} };
        const worker = queue.work(() => Promise.reject(new Error("busy")), options);
        await queue.enqueue({}, { id: `${name}-1` });
        await eventually("a delayed job", async () => (await queue.counts()).delayed === 1);
        await worker.stop();
      }
    });
    await page.locator("summary", { hasText: "mail-1" }).focus();
    expect(await countTabStops(page, "main")).toBe(1);
    await press(page, "ArrowDown");
    await expectFocus(page, "sms-1");
  });

  test("the focus moves to a neighbor when a dead letter is retried, and stays on the tab after the last", async () => {
    const { page, clerk } = await open("#jobs", (it) =>
      fail(new Queue(it, "mail"), ["id-1", "id-2", "id-3"]),
    );
    const queue = new Queue(clerk, "mail");
    await page.locator("summary", { hasText: "id-2" }).focus();
    await queue.retry("id-2");
    await expectFocus(page, "id-1");
    for (const id of ["id-1", "id-3"]) await queue.retry(id);
    await page.locator(".jobs:focus").waitFor();
  });

  test("an expanded dead letter stays while newer ones arrive", async () => {
    const { page, clerk } = await open("#jobs", (it) => fail(new Queue(it, "mail"), ["first"]));
    await page.locator("summary").focus();
    await press(page, "Enter");
    await fail(new Queue(clerk, "mail"), ["id-1", "id-2", "id-3", "id-4", "id-5", "id-6"]);
    await page.getByText("of 7").waitFor();
    expect(await page.locator("details[open] summary:focus").allTextContents()).toEqual([
      expect.stringContaining("first"),
    ]);
    await page.getByText("This list has changed").waitFor();
    await press(page, "Enter");
    await expectFocus(page, "id-6");
  });

  test("the history of a key is one tab stop, and an expanded version stays while newer ones arrive", async () => {
    const { page, clerk } = await open("#keys?key=aw", (it) => put(it, 1, 40));
    await page.locator("pre", { hasText: "value 40." }).focus();
    await press(page, "Tab");
    await expectFocus(page, "value 39.");
    expect(await countTabStops(page, ".key")).toBe(2);
    await press(page, "Enter");
    await put(clerk, 41, 100);
    await page.locator("pre", { hasText: "value 100." }).waitFor();
    await expectInView(page, "summary:focus");
    expect(await page.locator("details[open] summary:focus").allTextContents()).toEqual([
      expect.stringContaining("value 39."),
    ]);
  });

  test.each(["#keys", "#jobs", "#locks"])(
    "a reload, Back and Forward keep the place in %s",
    async (view) => {
      const { page } = await open(view, (clerk) =>
        Promise.all(
          Array.from({ length: 100 }, (_, at) => `name-${at}`).flatMap((name) => [
            clerk.put(name, ""),
            clerk.lock(name),
            new Queue(clerk, name).enqueue({}),
          ]),
        ),
      );
      const last = page.getByText("name-99").first();
      await last.waitFor();
      const expectScroll = async (y: number) => {
        await last.waitFor();
        expect(await getScroll(page)).toBe(y);
      };
      await scroll(page, 2000);
      await page.reload();
      await expectScroll(2000);
      await page.goBack();
      await page.getByRole("heading", { name: "Nodes" }).waitFor();
      await page.goForward();
      await expectScroll(2000);
      await scroll(page, 0);
      await page.getByRole("link", { name: "Health" }).click();
      await page.getByRole("heading", { name: "Nodes" }).waitFor();
      await page.goBack();
      await expectScroll(0);
    },
  );
});
