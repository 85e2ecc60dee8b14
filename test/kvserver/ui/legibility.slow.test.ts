/** Measures the rendered page, so that whatever a recorded state shows is covered without a test of its own. */

import type { Page } from "playwright-core";
import { describe, expect, test } from "vitest";
import { loginAdvice } from "../../../cluster/admin/http/httpAuth.js";
import { chromiumPath } from "./browser.js";
import { recordedState, stateNames } from "./recordedStates.js";
import { jobs } from "./recordedStore.js";
import { useRecordedUi } from "./recordedUi.js";

const base64 = (text: string): string => Buffer.from(text).toString("base64url");

/** Each view of the store, with an element that appears once it has loaded. */
const storeViews = {
  [`keys?prefix=${base64("config/")}&after=${base64("config/a")}`]: ".previous ~ .rows",
  [`keys?prefix=${base64("config/")}&key=${base64("config/limits")}`]: ".key details",
  keys: "text=Continue counting",
  jobs: ".jobs",
  locks: ".locks",
};

// The following scripts run in the page. Each returns the faults that it finds.

const prelude = `
  const select = (selector) => [...document.querySelectorAll(selector)].filter((it) => it.checkVisibility());
  const getTexts = (root) => {
    const walker = document.createTreeWalker(root, NodeFilter.SHOW_TEXT);
    const texts = [];
    while (walker.nextNode()) texts.push(walker.currentNode);
    return texts;
  };
  const hasOwnText = ({ childNodes }) => [...childNodes].some((it) => it.data?.trim());
`;

/** Paints each text's color and background as the browser does, and applies WCAG's formula. */
const findLowContrast = `
  const canvas = new OffscreenCanvas(1, 1).getContext("2d", { willReadFrequently: true });
  const painted = new Map();
  const paint = (...layers) => painted.get(layers.join()) ?? paintPixel(layers);
  const paintPixel = (layers) => {
    for (const [color, opacity] of layers) {
      Object.assign(canvas, { fillStyle: color, globalAlpha: opacity });
      canvas.fillRect(0, 0, 1, 1);
    }
    const pixel = [...canvas.getImageData(0, 0, 1, 1).data.slice(0, 3)];
    painted.set(layers.join(), pixel);
    return pixel;
  };
  const getColor = (element, property) => {
    const path = [];
    for (let it = element; it; it = it.parentElement) path.unshift(getComputedStyle(it));
    const compose = (below, [style, ...inner]) => {
      if (!style) return paint([below, 1], [path.at(-1)[property] ?? "transparent", 1]);
      const above = compose("rgb(" + paint([below, 1], [style.backgroundColor, 1]) + ")", inner);
      return paint([below, 1], ["rgb(" + above + ")", style.opacity]);
    };
    return compose("white", path);
  };
  const getLuminance = (color) => {
    const [r, g, b] = color.map((it) => (it <= 10 ? it / 255 / 12.92 : ((it / 255 + 0.055) / 1.055) ** 2.4));
    return 0.2126 * r + 0.7152 * g + 0.0722 * b;
  };
  return select("body *").filter(hasOwnText).flatMap((element) => {
    const [text, paper] = [getColor(element, "color"), getColor(element)].map((it) => getLuminance(it) + 0.05);
    const contrast = Math.max(text / paper, paper / text);
    return contrast < 4.5 ? ["contrast of " + contrast.toFixed(2) + ": " + element.textContent] : [];
  });
`;

/** A list of addresses may break after a comma. */
const findBrokenWords = String.raw`
  return select(".command, .phrase").flatMap((command) => {
    const tops = getTexts(command).flatMap((text) =>
      text.data.split("").map((_, at) => {
        const range = new Range();
        range.setStart(text, at);
        range.setEnd(text, at + 1);
        return [...range.getClientRects()].at(-1)?.top;
      }),
    );
    return [...command.textContent.matchAll(/\S+?:\d+,|\S+/g)]
      .filter(({ 0: word, index }) => tops[index + word.length - 1] - tops[index] > 8)
      .map(([word]) => "broken word: " + word);
  });
`;

const findOverflow = `
  const isCutOff = (it) => it.scrollWidth > it.clientWidth && getComputedStyle(it).overflowX !== "auto";
  return select("html, .verdict, .card, .command, .phrase")
    .filter(isCutOff)
    .map((it) => "too wide: " + it.tagName + " " + it.className);
`;

const findUnlabeledValues = `
  return select("tbody td").flatMap((cell) => {
    const header = cell.closest("table").tHead.rows[0].cells[cell.cellIndex];
    const { content, display } = getComputedStyle(cell, "::before");
    const hasLabel = display !== "none" && content.includes(header.textContent);
    return header.checkVisibility() || hasLabel ? [] : ["no label: " + header.textContent];
  });
`;

/** As in WCAG, a link within a sentence is exempt. */
const findSmallTargets = `
  return select("a, button, input, summary").flatMap((target) => {
    if (target.matches("a") && hasOwnText(target.closest("p, li, td") ?? target.parentElement)
      && getComputedStyle(target).display === "inline") return [];
    const { width, height } = target.getBoundingClientRect();
    return Math.min(width, height) < 44 ? [width + " × " + height + " px: " + target.textContent] : [];
  });
`;

function run(page: Page, ...scripts: string[]): Promise<string[]> {
  const calls = scripts.map((script) => `...(() => {${script}})()`);
  return page.evaluate(`(() => {${prelude} return [${calls.join()}]; })()`);
}

function getColor(page: Page, selector: string): Promise<string> {
  return page.evaluate(`getComputedStyle(document.querySelector("${selector}")).color`);
}

async function expectLegible(page: Page): Promise<void> {
  await page.evaluate(`document.querySelectorAll("details").forEach((it) => (it.open = true))`);
  const faults: string[] = [];
  for (const [width, colorScheme] of [
    [320, "light"],
    [390, "dark"],
    [1280, "light"],
  ] as const) {
    await page.setViewportSize({ width, height: 800 });
    await page.emulateMedia({ colorScheme });
    const scripts = [findLowContrast, findBrokenWords, findOverflow, findUnlabeledValues];
    const found = await run(page, ...scripts, ...(width < 1280 ? [findSmallTargets] : []));
    faults.push(...found.map((fault) => `${width} px, ${colorScheme}: ${fault}`));
  }
  expect.soft([...new Set(faults)], page.url()).toEqual([]);
}

async function visitStoreViews(page: Page, state: string, check: () => Promise<void>) {
  for (const [view, loaded] of Object.entries(storeViews)) {
    await page.goto(`/${state}/#${view}`);
    await page.locator(loaded).waitFor();
    await check();
  }
}

describe.skipIf(chromiumPath === null)("the admin UI is legible and can be touched", () => {
  const ui = useRecordedUi();

  test("on Health, in every state", async () => {
    const { page } = await ui.open("about:blank");
    for (const name of stateNames) {
      await page.goto(`/${name}/`, { waitUntil: "commit" });
      await page.getByText("Served by").waitFor();
      // A node that doesn't know its cluster shows no cards.
      if ((await page.locator(".nodes").isVisible()) && recordedState(name).events.length > 0)
        await page.getByRole("region", { name: "Recent events" }).locator("li").first().waitFor();
      await expectLegible(page);
    }
  });

  test.each(["healthy", "noLeader"])("on the store's tabs: %s", async (state) => {
    const { page } = await ui.open("about:blank");
    await visitStoreViews(page, state, () => expectLegible(page));
  });

  test("on a tablet", async () => {
    const { page } = await ui.open("about:blank", { hasTouch: true });
    await visitStoreViews(page, "healthy", async () => {
      expect.soft(await run(page, findSmallTargets, findOverflow), page.url()).toEqual([]);
    });
  });

  test("when a card or the whole page is stale, which dims its text", async () => {
    const { page } = await ui.open("/healthy/#locks");
    await page.locator(".locks").waitFor();
    const fresh = await getColor(page, "td");
    await page.route("**/api/leases", (route) => route.fulfill({ status: 429, body: "Busy." }));
    await page.getByText("Busy.").waitFor();
    await expectLegible(page);
    expect(await getColor(page, "td")).not.toBe(fresh);

    await page.getByRole("link", { name: "Health" }).click();
    await page.context().setOffline(true);
    ui.server.closeAllConnections();
    await page.locator(".stale .nodes").waitFor();
    await page.getByText("ssh -L").first().waitFor();
    await expectLegible(page);
    expect(await getColor(page, "td")).not.toBe(fresh);
  });

  test("with login advice in place of stale data, which is not dimmed", async () => {
    const { page } = await ui.open("about:blank");
    await page.route("**/api/leases", (route) => route.fulfill({ status: 403, body: loginAdvice }));
    await page.goto("/noLeader/#locks");
    await page.locator(".stale .login-advice").waitFor();
    await expectLegible(page);
    expect(await getColor(page, ".login-advice")).toBe(await getColor(page, "body"));
  });

  test("with a command whose word is wider than the screen, and is still selected exactly", async () => {
    const id = "a-long-id/".repeat(20);
    const json = jobs(Date.now());
    json.queues.find(({ dead }) => dead > 0)!.deadLetters[0]!.id = id;
    const { page } = await ui.open("about:blank");
    await page.route("**/api/jobs", (route) => route.fulfill({ json }));
    await page.goto("/healthy/#jobs");
    await page.locator(".jobs").waitFor();
    await expectLegible(page);
    await page.setViewportSize({ width: 320, height: 800 });
    const command = page.locator(".command", { hasText: id }).first();
    await command.click();
    expect(await page.evaluate("getSelection().toString()")).toBe(await command.textContent());
  });
});
