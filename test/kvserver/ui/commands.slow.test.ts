import type { Browser, Locator, Page } from "playwright-core";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { Queue } from "../../../clerk/recipes/index.js";
import { getAdminLink } from "../../support/adminLink.js";
import { eventually } from "../../support/eventually.js";
import { startNodes } from "../../support/fixtures.js";
import { chromiumPath, openPage, press, startBrowser } from "./browser.js";
import { paste } from "./paste.js";

const viewport = { width: 320, height: 600 };

async function copyByKeyboard(page: Page, letter: Locator): Promise<string> {
  await letter.locator("summary").focus();
  await press(page, "Enter");
  await eventually("the command to be on screen", async () => {
    const box = await letter.locator(".command").first().boundingBox();
    return box !== null && box.y >= 0 && box.y + box.height <= viewport.height + 1;
  });
  await press(page, "Tab", "Enter");
  await letter.getByText("Copied").waitFor();
  return page.evaluate<string>("navigator.clipboard.readText()");
}

describe.skipIf(chromiumPath === null)("the commands of a dead letter", () => {
  let browser: Browser;
  beforeAll(async () => void (browser = await startBrowser()));
  afterAll(() => browser.close());

  async function openDeadLetters(name: string, ids: readonly string[], message: unknown = {}) {
    const cluster = await startNodes(1, { adminPort: -1 });
    const queue = new Queue(cluster.clerk().namespace("my shop/"), name);
    for (const id of ids) await queue.enqueue(message, { id });
    const error = new Error(`no address${"\n    at somewhere".repeat(50)}`);
    const worker = queue.work(() => Promise.reject(error), { maxAttempts: 1, onError: () => {} });
    await eventually("dead letters", async () => (await queue.counts()).dead === ids.length);
    await worker.stop();
    const url = `http://127.0.0.1:${cluster.node(0).adminPort}/`;
    const link = await getAdminLink(cluster.nodesFile, url);
    const permissions = ["clipboard-read", "clipboard-write"];
    const { page, warnings } = await openPage(browser, link, { viewport, permissions });
    await page.getByRole("link", { name: "Jobs" }).click();
    await page.locator("details").first().waitFor();
    return { page, warnings, queue };
  }

  test.each([
    ["mail", ["auth0|12345", "report (1).pdf", "नमस्ते", `it's "$HOME"`, "--all"]],
    ["-my  mail", [" a  b ", "a\x1b[2J\u202eb", "a\n", "a\0b", "a\\x0a"]],
  ])("retry that job of %j, if copied by keyboard and pasted into sh", async (name, ids) => {
    const { page, warnings, queue } = await openDeadLetters(name, ids);
    for (const letter of await page.locator("details").all()) {
      const command = await copyByKeyboard(page, letter);
      expect(command).not.toMatch(/\p{C}/u);
      expect(await paste(command)).toBe("retried: 1\n");
    }
    expect(await queue.counts()).toMatchObject({ dead: 0, waiting: ids.length });
    expect(await page.getByText("queue show").count()).toBe(0);
    expect(await page.evaluate("document.documentElement.scrollWidth")).toBe(viewport.width);
    expect(warnings).toEqual([]);
  });

  test("keep the spaces of an ID, and print a truncated message", async () => {
    const message = { body: "é".repeat(999) };
    const { page } = await openDeadLetters("mail", ["a   b"], message);
    expect(await page.locator(".failed").innerText()).toBe("a   b");
    expect(await copyByKeyboard(page, page.locator("details"))).toContain(" mail 'a   b'");
    expect(await page.locator(".failed").innerText()).toBe("a   b");
    const show = await page.locator(".command", { hasText: "queue show" }).innerText();
    expect(await paste(show)).toContain(JSON.stringify(message));
  });

  test("are selected instead where the page has no clipboard, as over plain HTTP", async () => {
    const { page } = await openDeadLetters("mail", ["a  b"]);
    await page.evaluate("delete Navigator.prototype.clipboard");
    await page.locator("summary").focus();
    await press(page, "Enter", "Tab", "Enter");
    await page.getByText("Selected").waitFor();
    expect(await paste(await page.evaluate("getSelection().toString()"))).toBe("retried: 1\n");
  });
});
