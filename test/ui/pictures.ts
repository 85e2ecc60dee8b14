/**
 * Captures the screenshots for docs/guides/admin-ui.md from real clusters. Pass names to capture only some of them.
 * Review the images before committing.
 */
import { mkdir } from "node:fs/promises";
import { setTimeout as sleep } from "node:timers/promises";
import type { Browser } from "playwright-core";
import { startScenario, type AccidentName } from "../support/accidents.js";
import { openPage, startBrowser } from "./browser.js";
import type { ProcessCluster } from "../support/processCluster.js";

interface Picture {
  readonly name: string;
  readonly accident: AccidentName;
  readonly view?: string;
  readonly colorScheme?: "dark";
}

const pictures: readonly Picture[] = [
  { name: "healthy", accident: "none" },
  { name: "keys", accident: "none", view: `#keys?key=${base64("config/limits")}` },
  { name: "locks", accident: "none", view: "#locks" },
  { name: "full-disk", accident: "fullDisk" },
  { name: "slow-disk", accident: "slowDisk" },
  { name: "expired-certificate", accident: "expiredCertificate" },
  { name: "flood", accident: "flood" },
  { name: "nodes-gone", accident: "nodesGone", colorScheme: "dark" },
];

const folder = "docs/pictures";
const viewport = { width: 1080, height: 860 };
/** How long the cluster runs before and after the fault is injected. */
const [beforeMs, afterMs] = [60_000, 40_000];

function base64(text: string): string {
  return Buffer.from(text).toString("base64url");
}

/** Creates sample data for the keys and locks views. */
async function fill({ client: clerk }: ProcessCluster): Promise<void> {
  await clerk.put("config/currency", "EUR");
  for (const perMinute of [300, 450, 600])
    await clerk.put("config/limits", JSON.stringify({ orders: { perMinute }, itemsPerOrder: 50 }));
  await clerk.put("config/features/search", "true");
  await clerk.lock("nightly-report");
  await clerk.lock("import");
  void clerk.lock("import").catch(() => {});
  void watchConfig(clerk).catch(() => {});
}

async function watchConfig(clerk: ProcessCluster["client"]): Promise<void> {
  for await (const event of clerk.watch({ prefix: "config/" })) void event;
}

async function take(browser: Browser, accident: AccidentName, wanted: readonly Picture[]) {
  const scenario = await startScenario(accident);
  if (typeof scenario === "string") throw new Error(scenario);
  const { cluster } = scenario;
  try {
    await fill(cluster);
    await sleep(beforeMs);
    const leader = await scenario.strike();
    await sleep(afterMs);
    for (const { name, view = "", colorScheme = "light" } of wanted) {
      const address = `${cluster.adminUrl(leader)}${view}`;
      const { page } = await openPage(browser, address, { viewport, colorScheme });
      await page.locator("section").last().waitFor();
      await sleep(1000);
      await page.screenshot({ path: `${folder}/${name}.png` });
      console.log(`${folder}/${name}.png`);
    }
  } finally {
    await cluster.close();
  }
}

await mkdir(folder, { recursive: true });
const names = process.argv.slice(2);
const chosen = pictures.filter(({ name }) => names.length === 0 || names.includes(name));
const browser = await startBrowser();
for (const accident of new Set(chosen.map((picture) => picture.accident)))
  await take(
    browser,
    accident,
    chosen.filter((picture) => picture.accident === accident),
  );
await browser.close();
