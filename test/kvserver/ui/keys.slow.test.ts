import type { Browser, Page } from "playwright-core";
import { afterAll, afterEach, beforeAll, describe, expect, test } from "vitest";
import { getAdminLink } from "../../support/adminLink.js";
import { eventually } from "../../support/eventually.js";
import { freePorts } from "../../support/freePorts.js";
import { InProcessCluster } from "../../support/inProcessCluster.js";
import { chromiumPath, openPage, press, startBrowser } from "./browser.js";
import { paste } from "./paste.js";
import { expectInView, getScroll } from "./viewport.js";

const base64 = (text: string): string => Buffer.from(text).toString("base64url");
const long = "z".repeat(20_000);
const oddKeys = [
  ...["C\\x64\\app", "C\\x86", "Cd", "\n", "\\x0a", "\u0085", "\u202e<b>", "a  b "].map((name) =>
    Buffer.from(`odd/${name}`),
  ),
  Buffer.from("odd/\x85", "latin1"),
].toSorted((a, b) => a.compare(b));

const getRow = (page: Page, name: string) => page.locator(".rows a", { hasText: name });
const expectFocus = (page: Page, text: string) =>
  page.locator("a:focus", { hasText: text }).waitFor();

describe.skipIf(chromiumPath === null)("the key browser", () => {
  let cluster: InProcessCluster;
  let browser: Browser;
  let address: string;
  let link: string;

  beforeAll(async () => {
    const [adminPort = 0] = await freePorts(1);
    address = `http://127.0.0.1:${adminPort}`;
    cluster = await InProcessCluster.start(1, { adminPort });
    link = await getAdminLink(cluster.nodesFile, address);
    const clerk = cluster.clerk();
    // The second page starts at a long key.
    const suffixes: Record<number, string> = { 250: "/inner", 300: long };
    const keys = Array.from(
      { length: 450 },
      (_, i) => `many/k${100 + i}${suffixes[100 + i] ?? ""}`,
    );
    await Promise.all(keys.map((key) => clerk.put(key, `value of ${key}`)));
    await Promise.all(oddKeys.map((key) => clerk.put(key, key.toString("hex"))));
    browser = await startBrowser();
  });

  afterEach(async () => {
    await Promise.all(browser.contexts().map((context) => context.close()));
  });

  afterAll(async () => {
    await browser?.close();
    await cluster?.close();
  });

  async function open(prefix: string, key = "", width = 1280): Promise<Page> {
    const { page } = await openPage(browser, link, { viewport: { width, height: 800 } });
    await page.waitForURL((url) => !url.hash.includes("token"));
    await page.goto(`${address}/#keys?prefix=${base64(prefix)}&key=${base64(key)}`);
    return page;
  }

  test("shows the value beside a row far down, and the list is one tab stop", async () => {
    const page = await open("many/");
    await getRow(page, "k160").click();
    await page.getByText("value of many/k160").waitFor();
    await expectInView(page, "pre");
    await expectInView(page, "a:focus");
    await press(page, "Tab");
    await page.locator("pre:focus").waitFor();
    await expectInView(page, "[aria-current=true]");
    await press(page, "Shift+Tab");
    await expectFocus(page, "k160");
    await press(page, "Home", "ArrowUp");
    await page.locator("input:focus").waitFor();
    await press(page, "ArrowDown", "ArrowDown");
    await expectFocus(page, "k101");
  });

  test("continues at the next key, and going back restores the place", async () => {
    const page = await open("many/");
    await getRow(page, "k250/").focus();
    const scroll = await getScroll(page);
    await press(page, "Enter");
    await expectFocus(page, "inner");
    await page.goBack();
    await expectFocus(page, "k250/");
    expect(await getScroll(page)).toBe(scroll);
    await press(page, "End", "Enter");
    await expectFocus(page, "k300");
    expect(await getScroll(page)).toBe(0);
    await page.goBack();
    await expectFocus(page, "More keys");
    await expectInView(page, "a:focus");
    await page.getByRole("link", { name: "More keys" }).click();
    await page.getByRole("link", { name: "Previous keys" }).click();
    await expectFocus(page, "More keys");
    await expectInView(page, "a:focus");
  });

  test("a breadcrumb returns to the place that was left", async () => {
    const page = await open("many/");
    await getRow(page, "k250/").focus();
    const scroll = await getScroll(page);
    await press(page, "Enter");
    await expectFocus(page, "inner");
    await page.getByRole("link", { name: "many/", exact: true }).press("Enter");
    await expectFocus(page, "k250/");
    expect(await getScroll(page)).toBe(scroll);
  });

  test("going back returns to the key that was selected, and to the prefix that was listed", async () => {
    const page = await open("many/");
    for (const name of ["k110", "k200"]) {
      await getRow(page, name).click();
      await page.getByText(`value of many/${name}`).waitFor();
    }
    await page.goBack();
    await expectFocus(page, "k110");
    await expectInView(page, "a:focus");
    await getRow(page, "k250/").click();
    await getRow(page, "inner").waitFor();
    await press(page, "/");
    await page.goBack();
    await eventually(
      "the prefix",
      async () => (await page.getByRole("searchbox").inputValue()) === "many/",
    );
  });

  test("on a phone, moves between a row and its details", async () => {
    const page = await open("many/", "", 320);
    await getRow(page, "k160").click();
    await page.getByText("value of many/k160").waitFor();
    await expectFocus(page, "Back to the list");
    await expectInView(page, "pre");
    await press(page, "Enter");
    await expectFocus(page, "k160");
    await expectInView(page, "a:focus");
    expect(await page.evaluate("document.documentElement.scrollWidth")).toBe(320);
    await press(page, "Enter");
    await expectFocus(page, "Back to the list");
    await press(page, "/");
    await page.locator("input:focus").waitFor();
  });

  test("keeps the focus when the focused value and row are deleted", async () => {
    const clerk = cluster.clerk();
    for (const key of ["brief/a", "brief/b"]) await clerk.put(key, "value");
    const page = await open("brief/", "brief/a");
    await page.locator("pre").focus();
    await clerk.delete("brief/a");
    await page.locator(".key summary:focus").waitFor();
    await press(page, "Shift+Tab");
    await page.locator(".rows li:only-child a:focus").waitFor();
    expect(await page.locator(".rows a:focus code").textContent()).toBe("b");
  });

  test("finds each key by its displayed name", async () => {
    const page = await open("odd/");
    await getRow(page, "C\\x64\\app").waitFor();
    const names = await page.locator(".rows code").allInnerTexts();
    expect(new Set(names).size).toBe(oddKeys.length);
    for (const [at, name] of names.entries()) {
      await page.getByRole("searchbox").fill(`odd/${name}`);
      await page
        .locator(`.rows li:only-child [data-row="${oddKeys[at]!.toString("base64url")}"]`)
        .waitFor();
      await press(page, "ArrowDown", "Enter");
      await page.locator("pre", { hasText: oddKeys[at]!.toString("hex") }).waitFor();
    }
  });

  test("says why it can't show a very long key, also after a reload", async () => {
    const page = await open("many/k30");
    await getRow(page, "k300").click();
    await page.getByText("This key has 20,009 bytes").waitFor();
    await page.reload();
    await page.getByText("This key has 20,009 bytes").waitFor();
    await getRow(page, "k301").waitFor();
    expect(await page.locator(".key h2").textContent()).toBe(`many/k300${long}`);
    const get = (await page.locator(".key .command").textContent())!;
    expect(await paste(get.replace("KEY", `many/k300${long}`))).toContain("value of many/k300");
    await page.getByRole("searchbox").fill(long);
    await page.getByText("too long for the URL of a request. Search").waitFor();
    const list = (await page.locator(".tree .command").textContent())!;
    expect(await paste(list.replace("PREFIX", "many/k30"))).toContain("many/k301");
  });

  test("marks stale data, and drops the earlier list after a failed search", async () => {
    const page = await open("many/", "many/k100");
    await page.getByText("value of many/k100").waitFor();
    await getRow(page, "k101").waitFor();
    await page.route(/api\/keys?\?/, (route) => route.abort());
    await page.locator(".key").getByText("stale").waitFor();
    await page.getByRole("searchbox").fill("odd/");
    await page.locator(".tree").getByText("not responding").waitFor();
    await page.locator(".rows").waitFor({ state: "detached" });
    expect(await page.getByRole("searchbox").inputValue()).toBe("odd/");
  });

  test("names a deleted key and shows its history, with empty values and JSON with CRLF", async () => {
    const clerk = cluster.clerk();
    await clerk.put("gone", '{\r\n"a": "\\\\x0d"\r\n}\r\n');
    await clerk.put("gone", "");
    const page = await open("", "gone", 320);
    await page.getByText("The value is empty.").waitFor();
    await clerk.delete("gone");
    await clerk.put("later", "");
    await page.getByText("Deleted at revision").waitFor();
    await page.getByRole("heading", { name: "gone" }).waitFor();
    await page.locator("summary").last().click();
    expect(await page.locator("pre").textContent()).toBe('{\n  "a": "\\\\x0d"\n}');
    await page.getByRole("button", { name: "Show raw" }).click();
    await page.locator("pre", { hasText: "{\\x0d" }).waitFor();
    await page.goto(`${address}/#keys?key=${base64("never")}`);
    await page.getByText("the history has no earlier value").waitFor();
    await page.getByRole("heading", { name: "never" }).waitFor();
  });
});
