/** Jobs that must not start yet. In virtual time, a wait shows that the workers had every chance to start them. */

import { describe, expect, test } from "vitest";
import { PostponeError } from "../../../clerk/recipes/index.js";
import { maxDataBytes, runSite } from "./site.js";

const windowMs = 10_000;

describe("a rate limit", () => {
  const limit = { max: 5, windowMs };

  test("is shared by all workers, and leaves the other jobs unclaimed", () =>
    runSite({ workers: 3 }, async (site) => {
      await site.enqueue(12);
      site.work({ limit, concurrency: 8 });
      for (const runs of [5, 10]) {
        await site.waitForStarts(runs);
        await site.operator.sleep(0.9 * windowMs);
        expect(site.starts).toHaveLength(runs);
        expect(await site.queue.counts()).toMatchObject({ active: 0, waiting: 12 - runs });
      }
      await site.waitForStarts(12);
    }));

  test("counts each claim for a whole window", () =>
    runSite({ workers: 1 }, async (site) => {
      await site.startIdle({ limit: { max: 40, windowMs }, concurrency: 8 });
      await site.enqueue(4);
      await site.operator.sleep(0.6 * windowMs);
      await site.enqueue(100);
      await site.waitForStarts(40);
      // The first counter has three of the early claims. The fourth shares its counter with later ones.
      for (const runs of [43, 80]) {
        await site.operator.sleep(0.6 * windowMs);
        expect(site.starts).toHaveLength(runs);
      }
    }));

  test("keeps its count when a deployment changes max", () =>
    runSite({ workers: 1 }, async (site) => {
      const deploy = async (max: number, runs: number) => {
        site.work({ limit: { max, windowMs }, concurrency: 8 });
        await site.operator.sleep(0.1 * windowMs);
        await site.stopWorkers();
        expect(site.starts).toHaveLength(runs);
      };
      await site.enqueue(20);
      await deploy(100, 20);
      await site.enqueue(40);
      await deploy(10, 20);
      await deploy(30, 30);
      await deploy(45, 45);
    }));

  test("binds each worker by itself in a full store, which still drains", () =>
    runSite({ workers: 1, maxDataBytes }, async (site) => {
      await site.enqueue(12);
      await site.fillStore();
      site.work({ limit, concurrency: 8 });
      await site.operator.sleep(0.9 * windowMs);
      expect(site.starts).toHaveLength(5);
      await site.stopWorkers();
      site.work({ limit: { max: 2, windowMs: 20 }, concurrency: 8 });
      await site.waitForStarts(12);
    }));
});

describe.each([
  ["a store with space", false],
  ["a full store", true],
])("in %s", (_name, isFull) => {
  test("a pause stops the claims, and lets a running job finish", () =>
    runSite({ workers: 1, maxDataBytes }, async (site) => {
      const { operator, queue } = site;
      await site.enqueue(3);
      site.work({}, async () => {
        if (site.starts.length > 1) return;
        await queue.pause();
        if (isFull) await site.fillStore();
      });
      await operator.sleep(5_000);
      expect(await queue.counts()).toMatchObject({ paused: true, waiting: 2, active: 0 });
      expect([await queue.resume(), await queue.resume()]).toEqual([true, false]);
      await site.waitForStarts(3);
      expect(await queue.counts()).not.toHaveProperty("paused");
    }));

  test("a postponed job waits, and uses no attempt", () =>
    runSite({ workers: 1, maxDataBytes }, async (site) => {
      const { operator, queue } = site;
      const listRuns = () => site.starts.map(({ id, attempt }) => `${id}${attempt}`);
      for (const id of ["a", "b"]) await queue.enqueue("", { id });
      if (isFull) await site.fillStore();
      site.work({ maxAttempts: 1 }, () => {
        if (site.starts.length === 1) throw new PostponeError(10_000);
      });
      await operator.sleep(9_900);
      expect(listRuns()).toEqual(["a1", "b1"]);
      expect(await queue.get("a")).toMatchObject({ state: isFull ? "waiting" : "delayed" });
      expect(await queue.get("b")).toBeUndefined();
      await operator.sleep(1_000);
      expect([...listRuns(), ...site.errors]).toEqual(["a1", "b1", "a1"]);
    }));
});
