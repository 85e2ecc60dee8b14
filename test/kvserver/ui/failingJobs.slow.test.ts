import type { Browser, Locator } from "playwright-core";
import { afterAll, afterEach, beforeAll, describe, expect, test } from "vitest";
import { z } from "zod";
import { cron, listSchedules, Queue } from "../../../clerk/recipes/index.js";
import { command as doctor } from "../../../cli/doctor.js";
import { getAdminLink } from "../../support/adminLink.js";
import { eventually, waitForDiagnosis } from "../../support/eventually.js";
import { startNodes } from "../../support/fixtures.js";
import { ManualClock } from "../../support/manualClock.js";
import { runInTerminal } from "../../support/terminal.js";
import { chromiumPath, openPage, startBrowser } from "./browser.js";
import { paste } from "./paste.js";

const viewport = { width: 320, height: 600 };
const hourMs = 3_600_000;
const quietly = { onError: () => {} };
const hang = () => new Promise(() => {});
const fail = () => Promise.reject(new Error("the bank is closed"));

const fill = (queue: Queue, count: number) =>
  Promise.all(Array.from({ length: count }, () => queue.enqueue({})));

async function failOnce(
  queue: Queue,
  ids: string[],
  handler: () => unknown = fail,
  maxAttempts = 9,
) {
  for (const id of ids) await queue.enqueue({}, { id });
  const worker = queue.work(handler, { backoffMs: hourMs, maxAttempts, ...quietly });
  for (const id of ids) await eventually("a failure", async () => (await queue.get(id))?.error);
  await worker.stop();
}

const runCommand = async (place: Locator, hasText: string): Promise<string> =>
  paste(await place.locator(".command", { hasText }).innerText());

describe.skipIf(chromiumPath === null)("failures on the Jobs tab", () => {
  let browser: Browser;
  beforeAll(async () => void (browser = await startBrowser()));
  afterEach(() => Promise.all(browser.contexts().map((context) => context.close())));
  afterAll(() => browser?.close());

  async function start() {
    const cluster = await startNodes(1, { adminPort: -1 });
    const open = async () => {
      const url = `http://127.0.0.1:${cluster.node(0).adminPort}/`;
      const link = await getAdminLink(cluster.nodesFile, url);
      const { page } = await openPage(browser, link, { viewport });
      await page.getByRole("link", { name: "Jobs" }).click();
      await page.getByRole("region", { name: "Queues", exact: true }).waitFor();
      expect(await page.evaluate("document.documentElement.scrollWidth")).toBe(viewport.width);
      return page;
    };
    return { cluster, clerk: cluster.clerk(), open };
  }

  test.each(["nothing", "a pause", "a limit", "a backlog"])(
    "a job's attempts and last error show in every state, with %s",
    async (obstacle) => {
      const { cluster, clerk, open } = await start();
      // By this clock, a backoff of an hour has long passed for the node.
      const early = cluster.clerk({ clock: new ManualClock("2020-01-01") });
      const states = ["delayed", "due", "promoted", "active", "dead"];
      for (const state of states) {
        const queue = new Queue(state === "due" ? early : clerk, state);
        await failOnce(queue, [`job-${state}`], fail, state === "dead" ? 1 : 9);
        if (state === "active") {
          await queue.promote("job-active");
          await new Promise<void>((resolve) =>
            queue.work(() => (resolve(), hang()), { stopTimeoutMs: 0, ...quietly }),
          );
        }
        if (obstacle === "a pause") await queue.pause();
        if (obstacle === "a backlog") await fill(queue, 400);
        if (obstacle === "a limit") {
          const counter = `.mprpc/queues/${state}/gates/rate-${hourMs}/0`;
          await clerk.put(counter, "1", { ttlMs: hourMs });
        }
        if (state === "promoted") await queue.promote("job-promoted");
      }
      const page = await open();
      for (const state of states) {
        const summaries = await page
          .locator("summary", { hasText: `job-${state}` })
          .allInnerTexts();
        const expected = expect.stringMatching(/^(?=.*the bank is closed).*1 attempt/s);
        expect(summaries).toEqual(state === "active" ? [expected, expected] : [expected]);
      }
      const card = page.getByRole("region", { name: "Failing jobs" });
      for (const state of ["due", "active"]) {
        const job = card.locator("details", { hasText: `job-${state}` });
        await job.locator("summary").click();
        expect(await runCommand(job, "queue show")).toContain("the bank is closed");
      }
      await waitForDiagnosis(async () => {
        const { out } = await runInTerminal(doctor, ["-f", cluster.nodesFile]);
        for (const state of states.slice(0, -1))
          expect(out).toMatch(new RegExp(`Job "job-${state}" .*the bank is closed`));
      });
    },
  );

  test("a list of failing jobs that is cut gives the command for the rest", async () => {
    const { clerk, open } = await start();
    const [many, long] = [new Queue(clerk.namespace("shop/"), "many"), new Queue(clerk, "long")];
    await failOnce(many, "abcdefg".split(""));
    await fill(many, 3);
    await failOnce(long, ["buried"]);
    await fill(long, 600);
    await long.promote("buried");
    await fill(long, 600);
    const card = (await open()).getByRole("region", { name: "Failing jobs" });
    expect(await card.innerText()).toMatch(/long: only \d+ of 1,201 jobs were checked/);
    expect(await card.innerText()).toContain("many in shop/: showing 5 of 7");
    const listed = await runCommand(card, "--failing --namespace");
    expect(listed.match(/the bank is closed/g)).toHaveLength(7);
    expect(listed.trim().split("\n")).toHaveLength(8);
    expect(await runCommand(card, "--failing long")).toMatch(/buried .*the bank is closed/);
  });

  test("a backlog at its rate limit has a badge, which says when it moves again", async () => {
    const { clerk, open } = await start();
    for (const [name, jobs] of [
      ["held", 5],
      ["drained", 2],
    ] as const) {
      const queue = new Queue(clerk, name);
      await fill(queue, jobs);
      queue.work(() => {}, { limit: { max: 2, windowMs: hourMs } });
      await eventually("two runs", async () => (await queue.counts()).waiting === jobs - 2);
    }
    const page = await open();
    const held = page.locator("tr", { hasText: "held" });
    expect(await held.locator(".badge").allInnerTexts()).toEqual(["at its limit"]);
    expect(await held.innerText()).toMatch(
      /next job can start in (59 min|1 hour).*workers.*limit/s,
    );
    expect(await page.locator("tr", { hasText: "drained" }).locator(".badge").count()).toBe(0);
  });

  test("the next run of a schedule is never a tick that was missed", async () => {
    const { cluster, clerk, open } = await start();
    const stopped = cluster.clerk({ clock: new ManualClock("2020-06-01") });
    const options = { maxDelayMs: 2_000, timeZone: "Asia/Tokyo" };
    const task = cron(stopped, "yearly", "0 0 1 1 *", () => {}, options);
    const { nextMs } = await eventually(
      "the schedule",
      async () => (await listSchedules(clerk))[0],
    );
    await task.stop();
    const cell = (await open()).locator('[data-column="Next run"]');
    const time = await cell.locator("time").first().getAttribute("datetime");
    expect(time).toBe(new Date(nextMs).toISOString());
    expect(await cell.innerText()).toMatch(/missed.*years/s);
  });

  test("an error that is cut is marked, and its headline says something", async () => {
    const { clerk, open } = await start();
    await failOnce(new Queue(clerk, "mail"), ["invalid"], () =>
      z.object({ to: z.string() }).parse({}),
    );
    let runs = 0;
    await new Promise<void>((resolve) => {
      const job = () =>
        runs++ === 0 ? Promise.reject(new Error("word ".repeat(60))) : (resolve(), hang());
      cron(clerk, "rates", "* * * * * *", job, { stopTimeoutMs: 0, ...quietly });
    });
    const page = await open();
    const getHeadline = (hasText: string) =>
      page.locator("summary", { hasText }).locator(".trouble").innerText();
    expect(await getHeadline("invalid")).toMatch(/^ZodError: .*"to".*expected string/);
    expect(await getHeadline("rates")).toMatch(/^Error: word word .*…$/);
  });
});
