import { hostname } from "node:os";
import type { Browser, Page } from "playwright-core";
import { afterAll, afterEach, beforeAll, describe, expect, test } from "vitest";
import type { Clerk } from "../../../clerk/index.js";
import { OperationKind } from "../../../proto/keyValue.js";
import { getAdminLink } from "../../support/adminLink.js";
import { freePorts } from "../../support/freePorts.js";
import { InProcessCluster } from "../../support/inProcessCluster.js";
import { chromiumPath, openPage, press, startBrowser } from "./browser.js";
import { paste } from "./paste.js";
import { expectInView, scroll } from "./viewport.js";

const base64 = (text: string): string => Buffer.from(text).toString("base64url");
const numbered = (prefix: string, count: number): string[] =>
  Array.from({ length: count }, (_, i) => `${prefix}${1000 + i}`);
const getRow = (page: Page, text: string) => page.locator(".rows a", { hasText: text });

describe.skipIf(chromiumPath === null)("everyday work with keys and locks", () => {
  let cluster: InProcessCluster;
  let clerk: Clerk;
  let browser: Browser;
  let address: string;
  let link: string;

  beforeAll(async () => {
    const [adminPort = 0] = await freePorts(1);
    address = `http://127.0.0.1:${adminPort}`;
    cluster = await InProcessCluster.start(1, { adminPort });
    link = await getAdminLink(cluster.nodesFile, address);
    clerk = cluster.clerk();
    browser = await startBrowser();
  });

  afterEach(async () => {
    await Promise.all(browser.contexts().map((context) => context.close()));
  });

  afterAll(async () => {
    await browser?.close();
    await cluster?.close();
  });

  async function open(hash: string, width = 1280): Promise<Page> {
    const { page } = await openPage(browser, link, { viewport: { width, height: 800 } });
    await page.waitForURL((url) => !url.hash.includes("token"));
    await page.goto(`${address}/#${hash}`);
    return page;
  }

  const putAll = (keys: readonly string[]) => Promise.all(keys.map((key) => clerk.put(key, "v")));

  test("a search for a deleted key leads to its history, also if it is a prefix of other keys", async () => {
    await putAll(["user:1", "user:10", "user:2"]);
    for (const key of ["user:1", "user:2"]) await clerk.delete(key);
    const page = await open("keys");
    await page.getByRole("searchbox").fill("user:2");
    await page.getByText("No readable keys").waitFor();
    await press(page, "ArrowDown", "Enter");
    await page.getByText("Deleted at revision").waitFor();
    await page.getByText("The history reaches back to").waitFor();
    await page.getByRole("searchbox").fill("user:1");
    await page.getByRole("link", { name: "Show the history of user:1" }).click();
    await page.getByRole("heading", { name: "user:1" }).waitFor();
    await page.getByText("Deleted at revision").waitFor();
    await page.getByRole("searchbox").fill("user:10");
    await page.locator("[aria-current=location]", { hasText: "10" }).waitFor();
    await getRow(page, "10").waitFor();
    expect(await page.getByText("Show the history").count()).toBe(0);
  });

  test.each([
    { typed: "order/", key: "order/", live: "order/1", name: "order/" },
    { typed: "\\xff\\x41", key: "\xffA", live: "other", name: "\\xffA" },
    { typed: "\\xfe\\x41", key: "\xfeA", live: "\xfeAB", name: "\\xfeA" },
    { typed: "D:\\x64", key: "D:d", live: "D:\\x64\\app", name: "D:d" },
  ])("a search for $typed leads to the deleted key $name", async ({ typed, key, live, name }) => {
    for (const each of [key, live]) await clerk.put(Buffer.from(each, "latin1"), "v");
    await clerk.delete(Buffer.from(key, "latin1"));
    const page = await open("keys");
    await page.getByRole("searchbox").fill(typed);
    await page.getByRole("link", { name: `Show the history of ${name}`, exact: true }).click();
    await page.getByText("Deleted at revision").waitFor();
    expect(await page.locator(".key h2").textContent()).toBe(name);
  });

  test("the page of a key whose deletion was compacted says how far back the history reaches", async () => {
    await putAll(["old"]);
    await clerk.delete("old");
    await putAll(["newer"]);
    const { revision } = (await clerk.getEntry("newer"))!;
    await cluster.write({ operations: [{ kind: OperationKind.compact, number: revision }] });
    const page = await open(`keys?key=${base64("old")}`);
    expect(await page.getByText("does not exist").textContent()).toContain(
      `The history reaches back to revision ${revision}`,
    );
  });

  test("a search takes \\x41 for A, unless a key has that text", async () => {
    await putAll(["Apple", "C:\\x64", "C:d"]);
    const page = await open("keys");
    await page.getByRole("searchbox").fill("\\x41");
    await page.getByText("as a byte, the prefix is A").waitFor();
    await getRow(page, "Apple").click();
    await page.getByRole("heading", { name: "Apple" }).waitFor();
    await page.getByRole("searchbox").fill("C:\\x64");
    await getRow(page, "\\x64").waitFor();
    expect(await page.locator(".rows a").count()).toBe(1);
  });

  test("a folder's count follows deletions", async () => {
    const keys = numbered("shop/orders/", 1500);
    await putAll(keys);
    const page = await open(`keys?prefix=${base64("shop/")}`);
    await getRow(page, "1,500 keys").waitFor();
    await Promise.all(keys.slice(1100).map((key) => clerk.delete(key)));
    await getRow(page, "1,100 keys").waitFor();
    expect(await page.getByText("counted at").count()).toBe(0);
  });

  test("a folder that is too large to be counted continually says when it was counted", async () => {
    await putAll(numbered("huge/logs/", 1001));
    const page = await open("");
    const rest = { keys: 40_000, bytes: 1, afterBase64: null };
    await page.route(/api\/size/, (route) => route.fulfill({ json: rest }));
    await page.goto(`${address}/#keys?prefix=${base64("huge/")}`);
    await getRow(page, "41,000 keys").getByText("counted at").waitFor();
    rest.keys = 39_000;
    await page.getByRole("button", { name: "Count again" }).click();
    expect(await getRow(page, "40,000 keys").textContent()).toContain("counted at");
  });

  test("/ scrolls the search field into view", async () => {
    await putAll(numbered("long/", 100));
    const page = await open(`keys?prefix=${base64("long/")}`);
    await getRow(page, "1099").waitFor();
    await scroll(page, 2000);
    await press(page, "/");
    await expectInView(page, "input:focus");
  });

  test("JSON uses the whole width on a phone", async () => {
    await clerk.put("json", JSON.stringify({ text: "x".repeat(200) }));
    const page = await open(`keys?key=${base64("json")}`, 320);
    const box = (await page.locator("pre").boundingBox())!;
    const text = (await page.locator(".json-string").boundingBox())!;
    const button = (await page.getByRole("button", { name: "Show raw" }).boundingBox())!;
    expect(text.width).toBeGreaterThan(box.width * 0.8);
    expect(button.y + button.height).toBeLessThanOrEqual(box.y);
  });

  test("a truncated value shows the command that prints it, also at the start of the history", async () => {
    const key = "-it's large";
    const [older, newer] = ["a".repeat(70_000), "b".repeat(70_000)];
    await clerk.put(key, older);
    await putAll(["between"]);
    const { revision } = (await clerk.getEntry("between"))!;
    await clerk.put(key, newer);
    await cluster.write({ operations: [{ kind: OperationKind.compact, number: revision }] });
    const page = await open(`keys?key=${base64(key)}`, 320);
    await page.locator("summary").click();
    const commands = await page.locator(".key .command").allInnerTexts();
    const outputs = await Promise.all(commands.map((command) => paste(command)));
    expect(outputs.map((output) => output.trim())).toEqual([newer, older]);
  });

  test("the holders of a semaphore are counted as contenders", async () => {
    for (let i = 0; i < 3; i++) await cluster.clerk().lock("pool", { permits: 3 });
    const row = (await open("locks")).getByRole("row", { name: "locks/pool" });
    await row.waitFor();
    expect(await row.locator('[data-column="Contenders"]').allInnerTexts()).toEqual(["3"]);
  });

  test("a lock links to its contenders in the order of its queue, and to no others", async () => {
    const name = "a\\x0a b ";
    const tokens = [];
    for (const each of [name, name, name, name, `${name}2`])
      tokens.push((await cluster.clerk().namespace("app/").lock(each, { permits: 4 })).token);
    const page = await open("locks", 320);
    const row = page.getByRole("row").filter({ hasText: /app\/locks\/a.*x20/ });
    await row.getByRole("link", { name: "4 contenders" }).click();
    const card = page.getByRole("region", { name: "Contenders" });
    const getColumn = (column: string) => card.locator(`[data-column="${column}"]`).allInnerTexts();
    await card.locator("table").waitFor();
    expect(await getColumn("Token")).toEqual(
      tokens.slice(0, 4).map((it) => it.toLocaleString("en")),
    );
    expect(await getColumn("Place")).toEqual(["1 holder", "2", "3", "4"]);
    for (const text of await getColumn("Contender"))
      expect(text).toContain(`${hostname()}, PID ${process.pid}`);
    expect(await page.evaluate("document.documentElement.scrollWidth")).toBe(320);
  });

  test("lists of locks and contenders that are cut give the command for the rest", async () => {
    const lease = await clerk.lease({ ttlMs: 600_000 });
    for (const key of numbered(".mprpc/locks/crowded/", 120)) await clerk.put(key, "", { lease });
    const lists = [`locks?lock=${base64(".mprpc/locks/crowded")}`, "locks"];
    for (const [at, text] of ["Showing 100 of 120", "locks may be missing"].entries()) {
      const note = (await open(lists[at]!)).locator("p", { hasText: text });
      const listed = await paste(await note.locator(".command").innerText());
      expect(listed.match(/locks\/crowded\//g)).toHaveLength(120);
    }
    await lease.revoke();
  });

  test("a holder's truncated value links to the whole one", async () => {
    await clerk.election("chief").campaign(`${"x".repeat(300)} the end`);
    const page = await open("locks");
    await page.getByRole("link", { name: "Show the whole value" }).click();
    expect(await page.locator("pre").textContent()).toContain("the end");
  });
});
