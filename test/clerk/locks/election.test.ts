import { describe, expect, it } from "vitest";
import type { Leadership } from "../../../clerk/index.js";
import { FakeCluster, type Client } from "../fakeCluster.js";
import { advanceUntil, getFailure } from "../harness.js";

describe("an election", () => {
  it("is won by one candidate at a time, and the winner is visible to all", async () => {
    const cluster = new FakeCluster();
    const [a, b, observer] = [cluster.client(), cluster.client(), cluster.client()];
    const election = observer.clerk.election("workers");
    const seen: (string | undefined)[] = [];
    const observed = (async () => {
      for await (const leader of election.observe()) seen.push(leader);
    })();
    await advanceUntil(cluster.clock, () => seen.length === 1);
    const first = await cluster.wait(a.clerk.election("workers").campaign("a:1"));
    const campaign = b.clerk.election("workers").campaign("b:1");
    await cluster.clock.advance(100);
    expect(await cluster.wait(election.leader())).toBe("a:1");
    await cluster.wait(first.resign());
    const second = await cluster.wait(campaign);
    expect(second.token).toBeGreaterThan(first.token);
    expect(await cluster.wait(election.leader())).toBe("b:1");
    await cluster.wait(second.resign());
    expect(await cluster.wait(election.leader())).toBeUndefined();
    expect(seen).toEqual([undefined, "a:1", "b:1", undefined]);
    await observer.clerk.close();
    expect((await getFailure(observed)).code).toBe("CLOSED");
  });

  // Guards against a bug in the etcd3 npm package, where the old campaign continues after a new one starts.
  it.each([1_000, 10_000, 30_000, 200_000])(
    "never has two winners after a cluster outage of %i ms (etcd3 issue 158)",
    async (awayMs) => {
      const cluster = new FakeCluster();
      const leaders = new Set<Leadership>();
      let terms = 0;
      const run = async ({ clerk }: Client, name: string): Promise<void> => {
        for (;;) {
          const leadership = await clerk.election("workers").campaign(name);
          expect([...leaders].filter(({ signal }) => !signal.aborted)).toEqual([]);
          leaders.add(leadership);
          terms++;
          await new Promise((resolve) => leadership.signal.addEventListener("abort", resolve));
        }
      };
      const clients = [
        cluster.client({ timeoutMs: Infinity }),
        cluster.client({ timeoutMs: Infinity }),
      ];
      const runs = clients.map((client, i) => run(client, `worker ${i}`));
      await advanceUntil(cluster.clock, () => terms === 1);
      for (const client of clients) client.cut();
      await cluster.clock.advance(awayMs);
      for (const client of clients) client.reconnect();
      await cluster.clock.advance(20_000);
      expect([...leaders].filter(({ signal }) => !signal.aborted)).toHaveLength(1);
      expect(terms).toBe(awayMs < 5_000 ? 1 : 2);
      const codes = Promise.all(runs.map(async (one) => (await getFailure(one)).code));
      await cluster.wait(Promise.all(clients.map(({ clerk }) => clerk.close())));
      expect(await codes).toEqual(["CLOSED", "CLOSED"]);
    },
  );
});
