import * as fc from "fast-check";
import { expect, it } from "vitest";
import { ClerkError } from "../../../clerk/clerkError.js";
import type { ProtocolVersion } from "../../../clerk/connection/serverNode.js";
import { getSampleSize } from "../../support/thorough.js";
import { FakeCluster, type Faults } from "../fakeCluster.js";

const appendCount = 60;

/** Allowed occurrence counts of an append's token, by outcome. */
const timesAllowed = { acknowledged: [1], "did not happen": [0], "may have happened": [0, 1] };

interface Outcome {
  readonly token: string;
  readonly result: keyof typeof timesAllowed;
}

async function outcomeOf(token: string, append: Promise<unknown>): Promise<Outcome> {
  try {
    await append;
    return { token, result: "acknowledged" };
  } catch (error) {
    if (!(error instanceof ClerkError)) throw error;
    return { token, result: error.mayHaveHappened ? "may have happened" : "did not happen" };
  }
}

async function run(seed: number, faults: Faults, inFlight: number, revisions: ProtocolVersion[]) {
  const settings = { timeoutMs: 3_000, attemptTimeoutMs: 300, maxCallsInFlight: inFlight };
  const ports = revisions.map((_, id) => id + 1);
  const cluster = new FakeCluster(Object.fromEntries(ports.entries()), 0, seed);
  cluster.faults = faults;
  // The nodes have no member list, so the Clerk must rely on their hints.
  revisions.forEach((speaks, id) =>
    Object.assign(cluster.node(id + 1), { speaks, call: undefined }),
  );
  const { clock, model } = cluster;
  const clerk = cluster.clerk(ports, settings);
  const outcomes: Promise<Outcome>[] = [];
  for (let n = 0; n < appendCount; n++) {
    const aborter = new AbortController();
    if (n % 10 === 9) clock.setTimer(clock.random() * 1_000, () => aborter.abort());
    const token = `<${n}>`;
    const append = clerk.append(`key${n % 2}`, token, { signal: aborter.signal });
    outcomes.push(outcomeOf(token, append));
    await clock.advance(clock.random() * 20);
  }
  // Longer than every deadline and the delay of every duplicate request.
  await clock.advance(30_000);
  return { outcomes: await Promise.all(outcomes), model };
}

/** Returns the appends whose tokens occur an invalid number of times. */
function wrongOutcomes(outcomes: readonly Outcome[], data: Record<string, string>): string[] {
  const everything = Object.values(data).join("");
  return outcomes.flatMap(({ token, result }) => {
    const times = everything.split(token).length - 1;
    return timesAllowed[result].includes(times) ? [] : [`${token} ${result}, ${times} times`];
  });
}

const faultsArbitrary = fc.record({
  rate: fc.constantFrom(0, 0.1, 0.3, 0.7),
  leaderChange: fc.constantFrom(0, 0.02, 0.2),
  expiry: fc.constantFrom(0, 0, 0.02, 0.1),
});

const clustersArbitrary = fc.constantFrom<ProtocolVersion[]>([2], [2, 2, 2], [1, 1, 1], [1, 2, 2]);

it("acknowledged appends are applied exactly once and in order, failed ones never, and indeterminate ones at most once", async () => {
  let allDuplicates = 0;
  await fc.assert(
    fc.asyncProperty(
      fc.integer(),
      faultsArbitrary,
      fc.constantFrom(1, 8, 64),
      clustersArbitrary,
      async (seed, faults, inFlight, revisions) => {
        const { outcomes, model } = await run(seed, faults, inFlight, revisions);
        allDuplicates += model.duplicates;
        expect(model.violations).toEqual([]);
        expect(wrongOutcomes(outcomes, model.data)).toEqual([]);
        // A mixed cluster may change between sessions and protocol v1, and a lost write is ordered only within one of them.
        const isMixed = new Set(revisions).size > 1;
        for (const value of Object.values(model.data)) {
          const numbers = value
            .match(/\d+/g)!
            .map(Number)
            .filter((n) => !isMixed || outcomes[n]!.result === "acknowledged");
          expect(numbers).toEqual(numbers.toSorted((a, b) => a - b));
        }
      },
    ),
    { numRuns: getSampleSize(150) },
  );
  expect(allDuplicates).toBeGreaterThan(0);
});

it("without faults everything is acknowledged", async () => {
  const faults = { rate: 0, leaderChange: 0.05, expiry: 0 };
  const { outcomes } = await run(7, faults, 64, [2, 2, 2]);
  const acknowledged = outcomes.filter(({ result }) => result === "acknowledged");
  // One in ten appends is aborted at a random time.
  expect(acknowledged.length).toBeGreaterThanOrEqual(appendCount * 0.9);
});
