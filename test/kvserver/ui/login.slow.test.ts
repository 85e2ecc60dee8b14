import { randomBytes } from "node:crypto";
import { mkdirSync, writeFileSync } from "node:fs";
import path from "node:path";
import { type Browser, chromium, type Page } from "playwright-core";
import { afterAll, afterEach, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { createAdminToken } from "../../../cluster/admin/http/adminTokens.js";
import { getAdminLink } from "../../support/adminLink.js";
import { startNodes } from "../../support/fixtures.js";
import { tempDir } from "../../support/tempDir.js";
import { chromiumPath, openPage, startBrowser } from "./browser.js";
import { paste } from "./paste.js";

const createSecret = (): string => randomBytes(32).toString("hex");
const createLink = (url: string, secret: string, lifetimeMs = 600_000): string =>
  `${url}#token=${createAdminToken(secret, Date.now() + lifetimeMs)}`;

async function startStore(secret?: string) {
  const security = secret === undefined ? {} : { secret };
  const cluster = await startNodes(1, { adminPort: -1 }, security);
  const clerk = cluster.clerk(security);
  await clerk.put("price", "100");
  const url = `http://127.0.0.1:${cluster.node(0).adminPort}/`;
  const link = secret ? createLink(url, secret) : await getAdminLink(cluster.nodesFile, url);
  return { cluster, clerk, url, link };
}

async function showKeys(page: Page): Promise<void> {
  await page.getByRole("link", { name: "Keys" }).click();
  await page.getByRole("link", { name: "price" }).waitFor();
}

describe.skipIf(chromiumPath === null)("a login to the admin UI", () => {
  let browser: Browser;
  beforeAll(async () => void (browser = await startBrowser()));
  afterEach(() => Promise.all(browser.contexts().map((context) => context.close())));
  afterAll(() => browser?.close());

  test("works in more tabs than a browser has connections, and puts its token in no URL", async () => {
    const { clerk, url, link } = await startStore();
    const context = await browser.newContext();
    const requested: string[] = [];
    context.on("request", (request) => requested.push(request.url().split("#")[0]!));
    for (let tab = 0; tab < 8; tab++) {
      const page = await context.newPage();
      await page.goto(tab === 0 ? link : url);
      await showKeys(page);
    }
    await clerk.put("later", "");
    for (const page of context.pages()) {
      await page.getByRole("link", { name: "later" }).waitFor();
      expect(await page.getByText("not respond").count()).toBe(0);
    }
    const token = link.split("#token=")[1]!;
    expect(requested.filter((it) => it.includes(token))).toEqual([]);
    expect((await fetch(`${url}api/keys?access_token=${token}`)).status).toBe(403);
  });

  test("ends with the restart of a node without a secret, and the advice renews it in every tab", async () => {
    const { cluster, url, link } = await startStore();
    const { page: keys } = await openPage(browser, link);
    await showKeys(keys);
    const health = await keys.context().newPage();
    await health.goto(url);
    await showKeys(health);
    await health.getByRole("link", { name: "Health" }).click();
    await cluster.restartAll();
    for (const page of [keys, health]) {
      await page.getByRole("alert").getByText("A restart ends every login").waitFor();
      await page.getByText(`admin link ${url}`).waitFor();
    }
    await health.goto(await paste((await keys.getByText(`admin link ${url}`).textContent())!));
    await keys.getByRole("link", { name: "price" }).waitFor();
    for (const page of [keys, health]) expect(await page.getByRole("alert").count()).toBe(0);
  });

  test.each([
    { secret: createSecret(), cause: "a wrong secret" },
    { secret: undefined, cause: "only on the node that issued it" },
  ])("survives a wrong link, whose cause is: $cause", async ({ secret, cause }) => {
    const { url, link } = await startStore(secret);
    const { page } = await openPage(browser, link);
    await showKeys(page);
    const wrongLinks = [
      [createLink(url, createSecret()), cause],
      [link.slice(0, -1), "incomplete"],
      [createLink(url, secret ?? createSecret(), -1), "has expired"],
    ] as const;
    for (const [wrongLink, text] of wrongLinks) {
      await page.goto(wrongLink);
      await page.getByRole("alert").getByText(text).waitFor();
      expect(await page.getByRole("alert").textContent()).toContain("You are still logged in");
      await page.getByRole("link", { name: "price" }).waitFor();
    }
    await page.getByRole("link", { name: "Health" }).click();
    await page.getByRole("alert").waitFor({ state: "detached" });
    await page.reload();
    await showKeys(page);
  });

  test("works in a browser that blocks site data", async () => {
    const { link } = await startStore();
    const profile = tempDir();
    const preferences = { profile: { default_content_setting_values: { cookies: 2 } } };
    mkdirSync(path.join(profile, "Default"));
    writeFileSync(path.join(profile, "Default", "Preferences"), JSON.stringify(preferences));
    const context = await chromium.launchPersistentContext(profile, {
      executablePath: chromiumPath!,
    });
    onTestFinished(() => context.close());
    const page = await context.newPage();
    await page.goto(link);
    await expect(page.evaluate("sessionStorage")).rejects.toThrow("Access is denied");
    await showKeys(page);
  });

  test("has advice that is not dimmed on a node without a leader", async () => {
    const cluster = await startNodes(2, { adminPort: -1 });
    const { page } = await openPage(browser, `http://127.0.0.1:${cluster.node(0).adminPort}/#keys`);
    await cluster.node(1).stop();
    await page.getByRole("status").getByText("The data below may be stale").waitFor();
    const getColor = (selector: string) =>
      page.evaluate(`getComputedStyle(document.querySelector("${selector}")).color`);
    for (const name of ["Keys", "Jobs", "Locks"]) {
      await page.getByRole("navigation", { name: "Views" }).getByRole("link", { name }).click();
      await page.locator("[aria-current=page]", { hasText: name }).waitFor();
      await page.getByText("To log in").waitFor();
      expect(await getColor(".login-advice")).toBe(await getColor("body"));
    }
  });
});
