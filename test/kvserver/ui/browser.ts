import { accessSync, constants } from "node:fs";
import path from "node:path";
import { type Browser, type BrowserContextOptions, chromium, type Page } from "playwright-core";
import { reportMissing } from "../../support/tools.js";

const names = ["chromium", "chromium-browser", "google-chrome"];

/** Path of the installed Chromium, or null. */
export const chromiumPath =
  (process.env.PATH ?? "")
    .split(path.delimiter)
    .flatMap((directory) => names.map((name) => path.join(directory, name)))
    .find(isExecutable) ?? null;

if (chromiumPath === null) reportMissing(`none of ${names.join(", ")} is on the PATH`);

function isExecutable(file: string): boolean {
  try {
    accessSync(file, constants.X_OK);
    return true;
  } catch {
    return false;
  }
}

export function startBrowser(): Promise<Browser> {
  const args = ["--disable-gpu", "--no-first-run", "--disable-background-networking"];
  return chromium.launch({ executablePath: chromiumPath!, args });
}

/** Opens a page and collects its script errors and Content Security Policy violations. */
export async function openPage(
  browser: Browser,
  address: string,
  options: BrowserContextOptions = {},
): Promise<{ readonly page: Page; readonly warnings: readonly string[] }> {
  const page = await (await browser.newContext(options)).newPage();
  const warnings: string[] = [];
  page.on("console", (message) => {
    if (["error", "warning"].includes(message.type())) warnings.push(message.text());
  });
  page.on("pageerror", ({ message }) => warnings.push(message));
  await page.goto(address);
  return { page, warnings };
}

export async function press(page: Page, ...keys: string[]): Promise<void> {
  for (const key of keys) await page.keyboard.press(key);
}
