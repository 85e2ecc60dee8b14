import { describe, expect, it } from "vitest";
import type { Leadership } from "../../../clerk/index.js";
import { failureOf } from "../harness.js";
import { World, type Client } from "./world.js";

describe("an election", () => {
  it("is won by one candidate at a time, and the winner is visible to all", async () => {
    const world = new World();
    const [a, b, observer] = [world.client(), world.client(), world.client()];
    const election = observer.clerk.election("workers");
    const seen: (string | undefined)[] = [];
    const observed = (async () => {
      for await (const leader of election.observe()) seen.push(leader);
    })();
    await world.until(() => seen.length === 1);
    const first = await world.wait(a.clerk.election("workers").campaign("a:1"));
    const campaign = b.clerk.election("workers").campaign("b:1");
    await world.clock.advance(100);
    expect(await world.wait(election.leader())).toBe("a:1");
    await world.wait(first.resign());
    const second = await world.wait(campaign);
    expect(second.token).toBeGreaterThan(first.token);
    expect(await world.wait(election.leader())).toBe("b:1");
    await world.wait(second.resign());
    expect(await world.wait(election.leader())).toBeUndefined();
    expect(seen).toEqual([undefined, "a:1", "b:1", undefined]);
    await observer.clerk.close();
    expect((await failureOf(observed)).code).toBe("CLOSED");
  });

  // The npm package etcd3 continues the old campaign while the application starts a new one.
  it.each([1_000, 8_000, 30_000, 200_000])(
    "never has two winners after a cluster outage of %i ms (etcd3 issue 158)",
    async (awayMs) => {
      const world = new World();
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
        world.client({ timeoutMs: Infinity }),
        world.client({ timeoutMs: Infinity }),
      ];
      const runs = clients.map((client, i) => run(client, `worker ${i}`));
      await world.until(() => terms === 1);
      for (const client of clients) client.cut();
      await world.clock.advance(awayMs);
      for (const client of clients) client.reconnect();
      await world.clock.advance(20_000);
      expect([...leaders].filter(({ signal }) => !signal.aborted)).toHaveLength(1);
      expect(terms).toBe(awayMs < 5_000 ? 1 : 2);
      const codes = Promise.all(runs.map(async (one) => (await failureOf(one)).code));
      await world.wait(Promise.all(clients.map(({ clerk }) => clerk.close())));
      expect(await codes).toEqual(["CLOSED", "CLOSED"]);
    },
  );
});
