/**
 * Captures the screenshots for docs/guides/operating.md from real clusters. Pass names to capture only some of them.
 * It requires pngquant, and an idle machine for typical latencies. Review the images before committing.
 */

import { execFileSync } from "node:child_process";
import { writeFile } from "node:fs/promises";
import { setTimeout as sleep } from "node:timers/promises";
import type { Browser } from "playwright-core";
import { cron, Queue } from "../../../clerk/recipes/index.js";
import { formatAddress } from "../../../lib/address.js";
import { getAdminLink } from "../../support/adminLink.js";
import { BackgroundLoad } from "../../support/backgroundLoad.js";
import { startScenario, type IncidentName } from "../../support/incidents.js";
import type { ProcessCluster } from "../../support/processCluster.js";
import { openPage, startBrowser } from "./browser.js";

interface Screenshot {
  readonly name: string;
  readonly incident: IncidentName;
  /** The picture ends below this element. */
  readonly last: string;
  readonly view?: string;
  readonly colorScheme?: "dark";
}

const keysView = `#keys?prefix=${base64("shop/")}&key=${base64("shop/limits")}`;
const screenshots: readonly Screenshot[] = [
  { name: "healthy", incident: "none", last: ".rates" },
  { name: "keys", incident: "none", last: ".key", view: keysView },
  { name: "jobs", incident: "none", last: ".jobs > .stack[data-list]", view: "#jobs" },
  { name: "locks", incident: "none", last: "main > *", view: "#locks" },
  { name: "slow-disk", incident: "slowDisk", last: ".nodes" },
  { name: "nodes-gone", incident: "nodesDown", last: ".nodes", colorScheme: "dark" },
];

const directory = "docs/pictures";
const screen = { viewport: { width: 1160, height: 1200 }, deviceScaleFactor: 1.5 };
/** The healthy cluster runs until its graphs are full, and the others until the fault has been diagnosed. */
const [healthyMs, incidentMs] = [172_000, 30_000];

function base64(text: string): string {
  return Buffer.from(text).toString("base64url");
}

/** Creates sample data for the keys and locks views. */
async function fill({ client: clerk }: ProcessCluster): Promise<void> {
  await clerk.put("shop/currency", "EUR");
  for (const perMinute of [300, 450, 600]) {
    const limits = { orders: { perMinute, maxItems: 50 }, regions: ["eu", "us"], isStrict: true };
    await clerk.put("shop/limits", JSON.stringify(limits));
  }
  for (const name of ["search", "reviews"]) await clerk.put(`shop/features/${name}`, "true");
  await clerk.put("services/search/10.0.7.4", "ready", {
    lease: await clerk.lease({ ttlMs: 30_000 }),
  });
  await clerk.lock("nightly-report");
  await clerk.election("scheduler").campaign("scheduler-2");
  await sleep(60_000, undefined, { ref: false });
  await clerk.lock("import");
  await Promise.all([clerk.lock("import"), clerk.lock("import"), watchFeatures(clerk)]);
}

/** Creates sample data for the jobs view. */
async function startJobs({ client: clerk }: ProcessCluster): Promise<void> {
  const [shop, onError] = [clerk.namespace("shop/"), () => {}];
  // A real stack would show the paths of the machine that takes the picture.
  const stack =
    "\n    at formatAddress (/app/mail.js:41:28)\n    at sendReceipt (/app/mail.js:17:14)";
  const error = Object.assign(new TypeError("the customer has no email address"), { stack });
  const receipts = new Queue(shop, "receipts");
  receipts.work(() => Promise.reject(error), { maxAttempts: 3, onError });
  for (const id of ["order-1017", "order-1042"]) await receipts.enqueue({}, { id });
  const webhooks = new Queue(shop, "webhooks");
  webhooks.work(() => Promise.reject(new Error("the endpoint responded with 502")), { onError });
  await webhooks.enqueue({});
  new Queue(clerk, "thumbnails").work(() => sleep(4_000), { concurrency: 4, onError });
  for (const name of ["exports", "thumbnails"])
    for (let count = 0; count < 200; count++) await new Queue(clerk, name).enqueue({});
  cron(clerk, "cleanup", "*/20 * * * * *", () => {}, { onError });
  cron(
    shop,
    "rates",
    "*/30 * * * * *",
    () => Promise.reject(new Error("the bank responded with 503")),
    { onError },
  );
}

/** Sends requests at a rate that rises and falls slowly. */
function startTraffic({ client: clerk }: ProcessCluster): BackgroundLoad {
  let next = 0;
  const visit = async (): Promise<void> => {
    const id = next++;
    const [kind, count] = id % 4 === 0 ? ["products", 2_400] : ["carts", 18_000];
    const key = `shop/${kind}/${id % count}`;
    await clerk.put(key, JSON.stringify({ id, note: "x".repeat(kind === "carts" ? 120 : 900) }));
    await Promise.all([key, "shop/limits", "shop/currency", key].map((each) => clerk.get(each)));
  };
  return new BackgroundLoad(() => {
    const length = 30 + 6 * Math.sin(Date.now() / 17_000) + 3 * Math.sin(Date.now() / 5_000);
    return Promise.allSettled(Array.from({ length }, visit));
  }, 15);
}

async function watchFeatures(clerk: ProcessCluster["client"]): Promise<void> {
  for await (const event of clerk.watchRange({ prefix: "shop/features/" })) void event;
}

async function take(browser: Browser, incident: IncidentName, wanted: readonly Screenshot[]) {
  const scenario = await startScenario(incident);
  if (typeof scenario === "string") throw new Error(scenario);
  const { cluster } = scenario;
  try {
    // It keeps waiting for locks until the cluster closes.
    fill(cluster).catch(() => {});
    const isHealthy = incident === "none";
    if (wanted.some(({ name }) => name === "jobs")) await startJobs(cluster);
    const traffic = isHealthy ? startTraffic(cluster) : null;
    await sleep(isHealthy ? healthyMs - incidentMs : 5_000);
    const leader = await scenario.injectFault();
    await sleep(incidentMs);
    for (const { name, last, view = "", colorScheme = "light" } of wanted) {
      const address = cluster.adminUrl(leader);
      const link = await getAdminLink(formatAddress(cluster.nodes[leader]!), address);
      const { page } = await openPage(browser, link, { ...screen, colorScheme });
      await page.waitForURL(address);
      await page.goto(`${address}${view}`);
      await page.locator(last).waitFor();
      if (name === "jobs")
        await page.getByRole("region", { name: "Dead letters" }).locator("summary").last().click();
      await sleep(2000);
      await page.getByText("≥").first().waitFor({ state: "detached" });
      const { y, height } = (await page.locator(last).boundingBox())!;
      const clip = { x: 0, y: 0, width: screen.viewport.width, height: y + height + 15 };
      const input = await page.screenshot({ clip });
      await writeFile(
        `${directory}/${name}.png`,
        execFileSync("pngquant", ["--nofs", "--speed", "1", "64", "-"], { input }),
      );
      await page.context().close();
      console.log(`${directory}/${name}.png`);
    }
    await traffic?.stop();
  } finally {
    await cluster.close();
  }
}

execFileSync("pngquant", ["--version"]);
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
