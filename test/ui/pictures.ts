/**
 * Captures the screenshots for docs/guides/admin-ui.md from real clusters. Pass names to capture only some of them.
 * Review the images before committing.
 */
import { mkdir } from "node:fs/promises";
import { setTimeout as sleep } from "node:timers/promises";
import type { Browser } from "playwright-core";
import { startScenario, type IncidentName } from "../support/incidents.js";
import { openPage, startBrowser } from "./browser.js";
import type { ProcessCluster } from "../support/processCluster.js";

interface Screenshot {
  readonly name: string;
  readonly incident: IncidentName;
  readonly view?: string;
  readonly colorScheme?: "dark";
}

const screenshots: readonly Screenshot[] = [
  { name: "healthy", incident: "none" },
  { name: "keys", incident: "none", view: `#keys?key=${base64("config/limits")}` },
  { name: "locks", incident: "none", view: "#locks" },
  { name: "full-disk", incident: "fullDisk" },
  { name: "slow-disk", incident: "slowDisk" },
  { name: "expired-certificate", incident: "expiredCertificate" },
  { name: "flood", incident: "flood" },
  { name: "nodes-gone", incident: "nodesDown", colorScheme: "dark" },
];

const directory = "docs/pictures";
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

async function take(browser: Browser, incident: IncidentName, wanted: readonly Screenshot[]) {
  const scenario = await startScenario(incident);
  if (typeof scenario === "string") throw new Error(scenario);
  const { cluster } = scenario;
  try {
    await fill(cluster);
    await sleep(beforeMs);
    const leader = await scenario.injectFault();
    await sleep(afterMs);
    for (const { name, view = "", colorScheme = "light" } of wanted) {
      const address = `${cluster.adminUrl(leader)}${view}`;
      const { page } = await openPage(browser, address, { viewport, colorScheme });
      await page.locator("section").last().waitFor();
      await sleep(1000);
      await page.screenshot({ path: `${directory}/${name}.png` });
      console.log(`${directory}/${name}.png`);
    }
  } finally {
    await cluster.close();
  }
}

await mkdir(directory, { recursive: true });
const names = process.argv.slice(2);
const chosen = screenshots.filter(({ name }) => names.length === 0 || names.includes(name));
const browser = await startBrowser();
for (const incident of new Set(chosen.map((picture) => picture.incident)))
  await take(
    browser,
    incident,
    chosen.filter((picture) => picture.incident === incident),
  );
await browser.close();
