import type { Browser, Locator, Page } from "playwright-core";
import { afterAll, afterEach, beforeAll, describe, expect, test } from "vitest";
import type { Clerk } from "../../../clerk/index.js";
import { cron, Queue, UnrecoverableError } from "../../../clerk/recipes/index.js";
import { getAdminLink } from "../../support/adminLink.js";
import { eventually } from "../../support/eventually.js";
import { InProcessCluster } from "../../support/inProcessCluster.js";
import { chromiumPath, openPage, startBrowser } from "./browser.js";
import { paste } from "./paste.js";
import { expectInView } from "./viewport.js";

const viewport = { width: 320, height: 600 };
const quietly = { onError: () => {} };
const hang = () => new Promise(() => {});

const fail = () => Promise.reject(new Error("the bank is closed"));

async function runCommand(entry: Locator, action: string): Promise<string> {
  return paste(await entry.locator(".command", { hasText: `queue ${action}` }).innerText());
}

describe.skipIf(chromiumPath === null)("the Jobs tab", () => {
  let browser: Browser;
  let cluster: InProcessCluster;
  let clerk: Clerk;
  let page: Page;
  let warnings: readonly string[];

  beforeAll(async () => {
    [browser, cluster] = await Promise.all([
      startBrowser(),
      InProcessCluster.start(1, { adminPort: -1 }),
    ]);
    clerk = cluster.clerk();
    const url = `http://127.0.0.1:${cluster.node(0).adminPort}/`;
    const link = await getAdminLink(cluster.nodesFile, url);
    ({ page, warnings } = await openPage(browser, link, { viewport }));
    await page.getByRole("link", { name: "Jobs" }).click();
  });

  async function expectCleanPage(): Promise<void> {
    expect(await page.evaluate("document.documentElement.scrollWidth")).toBe(viewport.width);
    expect(warnings).toEqual([]);
  }

  afterEach(expectCleanPage);

  afterAll(async () => {
    await browser?.close();
    await cluster?.close();
  });

  const getRow = (hasText: string): Locator => page.locator("tr", { hasText });

  async function expand(hasText: string): Promise<Locator> {
    const entry = page.locator("details", { hasText });
    await entry.locator("summary").click();
    return entry;
  }

  test("links a queue to the job that hangs, and to the command that cancels it", async () => {
    const queue = new Queue(clerk.namespace("my shop/"), "exports");
    await queue.enqueue({}, { id: "it's\tstuck" });
    const limit = { max: 9, windowMs: 3_600_500 };
    const signal = await new Promise<AbortSignal>((resolve) =>
      queue.work((job) => (resolve(job.signal), hang()), { limit, ...quietly }),
    );
    await page.reload();
    expect(await getRow("exports").innerText()).toContain("1 of 9 runs per 1 hour 500 ms");
    await getRow("exports").getByRole("link").click();
    const job = page.locator("details[open]");
    expect(await job.innerText()).toMatch(new RegExp(`process ${process.pid}.*timeoutMs`, "s"));
    await expectInView(page, "summary:focus");
    expect(await runCommand(job, "cancel")).toBe("canceled: 1\n");
    await eventually("the abort", async () => signal.aborted);
  });

  test("says that a job's last run was lost, and so does the command that it shows", async () => {
    const queue = new Queue(clerk, "thumbnails");
    for (const id of ["blocker", "running"]) await queue.enqueue({}, { id });
    queue.work(hang, { concurrency: 2, ...quietly });
    await eventually("both runs", async () => (await queue.counts()).active === 2);
    // The expiry of a worker's lease deletes its claims, and leaves the job's other keys.
    const claims = clerk.namespace(".mprpc/queues/thumbnails/claims/");
    for await (const { key } of claims.list())
      if (key.endsWith("blocker")) await claims.delete(key);
    await page.reload();
    expect(await getRow("thumbnails").innerText()).toContain("1 lost run");
    const job = await expand("blocker");
    expect(await job.locator("summary").innerText()).toContain("the last run was lost");
    expect(await runCommand(job, "show")).toMatch(/waiting.*attempts: 1.*the last run was lost/s);
  });

  test("finds a failing job behind an ordinary delayed one, and names its first cause", async () => {
    const queue = new Queue(clerk, "webhooks");
    await queue.enqueue({}, { id: "reminder", delayMs: 3_600_000 });
    await queue.enqueue({}, { id: "order #7" });
    const error = new AggregateError([new Error("connect ECONNREFUSED"), new Error("second")]);
    const worker = queue.work(() => Promise.reject(error), { backoffMs: 1e9, ...quietly });
    await eventually("the failure", async () => (await queue.counts()).delayed === 2);
    await worker.stop();
    await page.reload();
    expect(await getRow("webhooks").innerText()).toContain("1 failing");
    const job = await expand("order #7");
    expect(await job.locator("summary").innerText()).toMatch(
      /AggregateError: connect ECONNREFUSED.*webhooks.*1 attempt.*next in \d+ days/s,
    );
    expect(await page.getByText("reminder").count()).toBe(0);
    expect(await runCommand(job, "promote")).toBe("promoted: 1\n");
  });

  test("updates an expanded dead letter that is retried, and fails with another error", async () => {
    const queue = new Queue(clerk, "mail");
    const errors = ["no address", "mailbox full"];
    queue.work(() => Promise.reject(new UnrecoverableError(errors.shift())), quietly);
    await queue.enqueue({}, { id: "receipt" });
    await eventually("the dead letter", async () => (await queue.counts()).dead === 1);
    await page.reload();
    await expand("no address");
    // A poll between the retry and its failure would remove the card.
    const failed = (async () => {
      await queue.retry("receipt");
      await eventually("the failure", async () => (await queue.get("receipt"))?.state === "dead");
    })();
    await page.route(/api\/jobs/, (route) => failed.then(() => route.continue()), { times: 1 });
    await page.locator("details[open]", { hasText: "mailbox full" }).waitFor();
    expect(await page.getByText("no address").count()).toBe(0);
  });

  test("labels the error of a cron job's previous run", async () => {
    let runs = 0;
    await new Promise<void>((resolve) => {
      const job = () => (runs++ === 0 ? fail() : (resolve(), hang()));
      cron(clerk, "rates", "* * * * * *", job, quietly);
    });
    const lastRun = { status: "failed", error: "Error: no disk" };
    await clerk.put(".mprpc/cron/report", JSON.stringify({ lastRun }));
    await page.reload();
    const getSummary = (hasText: string) => page.locator("summary", { hasText }).innerText();
    expect(await getSummary("rates")).toMatch(/previous run.*the bank is closed/s);
    expect(await getSummary("report")).not.toContain("previous");
  });
});
