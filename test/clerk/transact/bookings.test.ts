import { expect, it } from "vitest";
import { sampleCases } from "../../support/thorough.js";
import { FakeCluster } from "../fakeCluster.js";
import { Bookings } from "./bookings.js";

const writers = new Set(["book", "cancel", "cancelByCount", "addGuests"]);

it.each(sampleCases([1, 2]))(
  "range reads under faults are strictly serializable, seed %i",
  async (seed) => {
    const cluster = new FakeCluster({ 0: 1, 1: 2, 2: 3 }, 0, seed);
    cluster.model.maxPage = 2;
    const bookings = new Bookings(() => cluster.clock.random());
    const clerks = [1, 2, 3].map(() => cluster.clerk([1, 2, 3], { timeoutMs: 10_000 }));
    cluster.faults = { rate: 0.12, leaderChange: 0.02, expiry: 0.005 };
    const callers = [...clerks, ...clerks].map(async (clerk) => {
      for (let i = 0; i < 40; i++) await bookings.run(clerk);
    });
    await cluster.wait(Promise.all(callers));
    cluster.faults = null;
    await cluster.clock.advance(10_000);
    await cluster.wait(bookings.check(clerks[0]!));
    const { committed, conflicted } = bookings.coverage;
    expect(committed).toEqual(writers);
    expect([...conflicted]).toEqual(expect.arrayContaining(["book", "cancel"]));
    expect(cluster.model.duplicates, "commits that were retried").toBeGreaterThan(0);
  },
);
