import { describe, expect, test } from "vitest";
import { steadyTuning } from "../../core/coreTuning.js";
import { electionMs, getSeeds } from "../seeds.js";
import { checkAppends, type AppendsOptions } from "./appends.js";
import { confine, runScenario, waitForLeader } from "./helpers.js";

/* The KV lab of MIT 6.5840, part A: without snapshots. Titles start with the lab's test names. */

describe.each(getSeeds(1))("seed %s", (seed) => {
  test("TestSpeed4A: an operation takes a fraction of a heartbeat", async () => {
    await runScenario(seed, { clients: 1 }, async (cluster, [clerk]) => {
      const operations = 200;
      await clerk!.put("x", "");
      const startedAt = cluster.clock.now;
      let expected = "";
      for (let done = 0; done < operations; done++) {
        const value = `x 0 ${done} y`;
        await clerk!.append("x", value);
        expected += value;
      }
      const spent = cluster.clock.now - startedAt;
      expect(spent / operations).toBeLessThan(steadyTuning.node.heartbeatMs / 2);
      expect(await clerk!.get("x")).toBe(expected);
    });
  });

  test("TestUnreliableOneKey4A: concurrent appends to one key apply exactly once and in order", async () => {
    await runScenario(seed, { clients: 5, unreliable: true }, async (cluster) => {
      const appends = 10;
      const [first] = cluster.kind.clients;
      await first!.put("k", "");
      const work = cluster.kind.clients.map(async (clerk, client) => {
        for (let done = 0; done < appends; done++) await clerk.append("k", `${client}.${done};`);
      });
      await Promise.all(work);
      const found = (await first!.get("k"))!.split(";").slice(0, -1);
      cluster.kind.clients.forEach((_, client) => {
        const own = found.filter((value) => value.startsWith(`${client}.`));
        expect(own).toEqual(Array.from({ length: appends }, (__, at) => `${client}.${at}`));
      });
      expect(found).toHaveLength(cluster.kind.clients.length * appends);
    });
  });

  test("TestOnePartition4A: the majority makes progress, the minority blocks until the partition heals", async () => {
    await runScenario(
      seed,
      { nodes: 5, clients: 4 },
      async (cluster, [clerk, inMajority, writer, reader]) => {
        await clerk!.put("1", "13");
        const leader = await waitForLeader(cluster);
        const minority = [leader, cluster.nodes[(leader.id + 1) % 5]!];
        const majority = cluster.nodes.filter((server) => !minority.includes(server));
        cluster.partition(minority);
        confine(cluster, 1, majority);
        confine(cluster, 2, minority);
        confine(cluster, 3, minority);
        await inMajority!.put("1", "14");
        expect(await inMajority!.get("1")).toBe("14");

        const ended: string[] = [];
        const put = writer!.put("1", "15").then(() => ended.push("put"));
        const get = reader!.get("1").then((value) => ended.push(`get ${value}`));
        await cluster.sleep(electionMs);
        expect(ended).toEqual([]);
        await inMajority!.put("1", "16");
        expect(await inMajority!.get("1")).toBe("16");
        expect(ended).toEqual([]);

        cluster.network.heal();
        const healedAt = cluster.clock.now;
        await Promise.all([put, get]);
        expect(cluster.clock.now - healedAt).toBeLessThan(3 * electionMs);
        expect(await clerk!.get("1")).toBe("15");
      },
    );
  });

  test.each<[string, Omit<AppendsOptions, "seed">]>([
    ["TestBasic4A: one client", { clients: 1 }],
    ["TestConcurrent4A: many clients", { clients: 5 }],
    ["TestUnreliable4A: many clients, 10% message loss", { clients: 5, unreliable: true }],
    [
      "TestManyPartitionsOneClient4A: one client, repeated partitions",
      { clients: 1, partitions: true },
    ],
    [
      "TestManyPartitionsManyClients4A: many clients, repeated partitions",
      { clients: 5, partitions: true },
    ],
    ["TestPersistOneClient4A: one client, and all servers crash", { clients: 1, crashes: true }],
    ["TestPersistConcurrent4A: many clients, and all servers crash", { clients: 5, crashes: true }],
    [
      "TestPersistConcurrentUnreliable4A: many clients, crashes, 10% message loss",
      { clients: 5, crashes: true, unreliable: true },
    ],
    [
      "TestPersistPartition4A: partitions, and all servers crash",
      { clients: 5, crashes: true, partitions: true },
    ],
    [
      "TestPersistPartitionUnreliable4A: partitions, crashes, 10% message loss",
      { clients: 5, crashes: true, partitions: true, unreliable: true },
    ],
    [
      "TestPersistPartitionUnreliableLinearizable4A: 7 servers, 15 clients, shared keys",
      {
        crashes: true,
        partitions: true,
        unreliable: true,
        servers: 7,
        clients: 15,
        randomKeys: true,
      },
    ],
  ])("%s", (_name, options) => checkAppends({ seed, ...options }));
});
