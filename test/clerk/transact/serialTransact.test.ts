/** A random function in `transact` reads and writes what the same calls do when they are made one by one on a Clerk. */

import { expect, it } from "vitest";
import type { Clerk, KeyRange, Namespace, TransactionAttempt } from "../../../clerk/index.js";
import { Prng } from "../../support/prng.js";
import { sampleCases } from "../../support/thorough.js";
import { FakeCluster } from "../fakeCluster.js";

type Target = Namespace | TransactionAttempt;

interface Step {
  readonly text: string;
  readonly run: (enter: (prefix: string) => Target) => Promise<unknown>;
}

const prefixes = ["", "", "", "a/", ".mprpc/"];
/** They include the smallest keys, and those in and around the reserved range. */
const keys = [
  "",
  "\0",
  "\0\0",
  ".",
  ".mprpc",
  ".mprpc/",
  ".mprpc/a",
  ".mprpc0",
  "a",
  "a\0",
  "a/",
  "a/a",
  "b",
];
const ends = keys.slice(2);

function drawRange(prng: Prng): KeyRange {
  const from = prng.pick(keys);
  return prng.pick([{ prefix: "" }, { prefix: from }, { from }, { from, to: prng.pick(ends) }]);
}

function createStep(prefix: string, call: unknown[], run: (target: Target) => unknown): Step {
  return { text: JSON.stringify([prefix, ...call]), run: async (enter) => run(enter(prefix)) };
}

function drawWrite(prng: Prng): Step {
  const [prefix, key, range] = [prng.pick(prefixes), prng.pick(keys), drawRange(prng)];
  const [number, keepTtl] = [prng.int(-9, 9), prng.chance(0.5)];
  const write = (call: unknown[], run: (target: Target) => unknown): Step =>
    createStep(prefix, call, async (target) => void (await run(target)));
  const put = write(["put", key, number, keepTtl], (target) =>
    target.put(key, `${number}`, { keepTtl }),
  );
  const remove = write(["delete", key], (target) => target.delete(key));
  const add = write(["add", key, number], (target) => target.add(key, number));
  const addOrCreate = write(["add with a TTL", key, number], (target) =>
    target.add(key, number, { initialTtlMs: 3_600_000 }),
  );
  const clear = write(["deleteRange", range], (target) => target.deleteRange(range));
  return prng.pick([put, put, put, add, addOrCreate, remove, remove, clear]);
}

function drawRead(prng: Prng): Step {
  const [prefix, key, range] = [prng.pick(prefixes), prng.pick(keys), drawRange(prng)];
  const many = [key, prng.pick(keys), prng.pick(keys)];
  const options = {
    limit: prng.chance(0.7) ? prng.int(1, 3) : undefined,
    reverse: prng.chance(0.5),
    after: prng.chance(0.3) ? prng.pick(keys) : undefined,
  };
  return prng.pick([
    createStep(prefix, ["get", key], (target) => target.get(key)),
    createStep(prefix, ["has", key], (target) => target.has(key)),
    createStep(prefix, ["getMany", many], (target) => target.getMany(many)),
    createStep(prefix, ["count", range], (target) => target.count(range)),
    createStep(prefix, ["list", range, options], async (target) =>
      (await target.list(range, options).toArray()).map((entry) => [entry.key, entry.value]),
    ),
    createStep(prefix, ["list keys", range, options], async (target) => {
      const entries = await target.list(range, { ...options, keysOnly: true }).toArray();
      return entries.map((entry) => entry.key);
    }),
  ]);
}

async function runSteps(steps: Step[], enter: (prefix: string) => Target): Promise<unknown[]> {
  const results = [];
  for (const { text, run } of steps) results.push([text, await run(enter)]);
  return results;
}

const runDirectly = (steps: Step[], clerk: Clerk): Promise<unknown[]> =>
  runSteps(steps, (prefix) => clerk.namespace(prefix));

it.each(sampleCases([1, 2]))(
  "a function is equivalent to its calls after a rival's write, seed %i",
  async (seed) => {
    const prng = new Prng(seed);
    const [actual, serial] = [new FakeCluster(), new FakeCluster()];
    const [clerk, rival, serialClerk] = [actual.clerk([1]), actual.clerk([1]), serial.clerk([1])];
    actual.model.maxPage = 2;
    const runCounts = new Set<number>();
    for (let round = 0; round < 100; round++) {
      const setup = Array.from({ length: 6 }, () => drawWrite(prng));
      const steps = Array.from({ length: prng.int(1, 6) }, () =>
        prng.chance(0.5) ? drawWrite(prng) : drawRead(prng),
      );
      // A function that writes nothing would take effect before the rival.
      steps.push(
        drawWrite(prng),
        drawRead(prng),
        createStep("", ["put"], async (target) => void (await target.put("z", "0"))),
      );
      const rivalWrite = drawWrite(prng);
      let runs = 0;
      await actual.wait(runDirectly(setup, clerk));
      const results = await actual.wait(
        clerk.transact(async (tx) => {
          const seen = await runSteps(steps, (prefix) => tx.in(clerk.namespace(prefix)));
          if (++runs === 1) await runDirectly([rivalWrite], rival);
          return seen;
        }),
      );
      await serial.wait(runDirectly([...setup, rivalWrite], serialClerk));
      const expected = await serial.wait(runDirectly(steps, serialClerk));
      expect(results, `round ${round}, with the rival's ${rivalWrite.text}`).toEqual(expected);
      expect(actual.model.data, `round ${round}`).toEqual(serial.model.data);
      runCounts.add(runs);
    }
    expect(runCounts).toEqual(new Set([1, 2]));
  },
);
