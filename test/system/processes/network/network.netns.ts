/** Full and partial network partitions between real nodes. Run by `network.slow.test.ts`. */

import { afterAll, beforeAll, describe, expect, it } from "vitest";
import { type Clerk, ClerkError } from "../../../../clerk/index.js";
import { command as doctor } from "../../../../cli/doctor.js";
import { eventually } from "../../../support/eventually.js";
import { Prng } from "../../../support/prng.js";
import { ProcessCluster } from "../../../support/processCluster.js";
import { runInTerminal } from "../../../support/terminal.js";
import { Workload } from "../workload.js";
import { NamespaceNetwork } from "./namespaceNetwork.js";

/** Overridden by `npm run soak -- network`. */
const faults = Number(process.env["NETWORK_FAULTS"] ?? 5);
const seed = Number(process.env["NETWORK_SEED"] ?? 1);
const maxFaultMs = 2_500;
const ids = [0, 1, 2];

let cluster: ProcessCluster;
let network: NamespaceNetwork;
let clerk: Clerk;
let workload: Workload;

beforeAll(async () => {
  const smallLogs = ["snapshotLogBytes=50000", "trailingEntries=20", "segmentBytes=65536"];
  network = new NamespaceNetwork();
  cluster = await ProcessCluster.create(ids.length, ["plaintextPeers=true", ...smallLogs], {
    network,
  });
  cluster.startAll();
  clerk = cluster.client;
  await clerk.put("x", "0");
});

afterAll(() => cluster.close());

function startWorkload(): void {
  workload = new Workload(cluster, { clients: 5, keys: 4 });
}

async function expectAllInOrder(): Promise<void> {
  await workload.finish();
  expect(cluster.unexpectedExits).toEqual([]);
}

it("the test network drops packets as configured", async () => {
  network.cut(0, 1);
  network.isolate(2);
  const reached = Promise.all([network.reaches(0, 1), network.reaches(2, 0)]);
  await expect(clerk.get("x", { timeoutMs: 1_000 })).rejects.toThrow(ClerkError);
  expect(await reached).toEqual([false, false]);
  network.heal();
  expect(await network.reaches(0, 1)).toBe(true);
  expect(await network.reaches(2, 0)).toBe(true);
  expect(await clerk.get("x")).toBe("0");
});

describe("a host that disappears without a FIN or a reset", () => {
  it("is replaced as leader, and rejoins as a follower", async () => {
    startWorkload();
    for (let round = 0; round < 2; round++) {
      await workload.more(100, "operations");
      const isolatedId = await cluster.leader();
      network.isolate(isolatedId);
      await workload.more(50, "operations without the leader");
      expect(await cluster.leader()).not.toBe(isolatedId);
      network.heal();
      await eventually("the old leader to follow", async () => {
        const states = await clerk.status({ timeoutMs: 500 });
        return states[isolatedId]?.status?.role === "follower";
      });
    }
    await expectAllInOrder();
  });

  it("rejoins with all acknowledged writes after its node was killed during the partition", async () => {
    startWorkload();
    await workload.more(100, "operations");
    const isolatedId = await cluster.leader();
    network.isolate(isolatedId);
    await workload.more(50, "operations without it");
    await cluster.restart(isolatedId);
    await workload.more(50, "more operations without it");
    network.heal();
    await eventually("the node to catch up", async () => {
      const states = await clerk.status({ timeoutMs: 500 });
      const commit = Math.max(...states.map(({ status }) => status?.commitIndex ?? 0));
      return (states[isolatedId]?.status?.lastApplied ?? -1) >= commit - 100;
    });
    await expectAllInOrder();
  });
});

it("doctor reports no fault tolerance while one follower's packets to the other are dropped", async () => {
  const expectVerdict = (code: number, text: string): Promise<boolean> =>
    eventually(text, async () => {
      const ran = await runInTerminal(doctor, ["-f", cluster.nodesFile]);
      return ran.code === code && ran.out.includes(text);
    });
  await expectVerdict(0, "Healthy. Tolerates 1 node failure.");
  const leader = await cluster.leader();
  const [a, b] = ids.filter((id) => id !== leader) as [number, number];
  network.cut(a, b);
  await expectVerdict(1, `nodes ${a} and ${b} can't reach each other. Another node failure`);
  network.heal();
  await expectVerdict(0, "Healthy. Tolerates 1 node failure.");
});

/** Injects a random network fault and returns its description for failure reports. */
async function injectFault(prng: Prng): Promise<string> {
  const [a, b, c] = shuffled(prng);
  switch (prng.int(0, 5)) {
    case 0: {
      const isolatedId = await cluster.leader();
      network.isolate(isolatedId);
      return `leader ${isolatedId} isolated`;
    }
    case 1:
      network.isolate(a);
      return `node ${a} isolated`;
    case 2:
      network.cut(a, b);
      return `${a} cannot reach ${b}`;
    case 3:
      network.cut(a, b);
      network.cut(b, a);
      return `${a} and ${b} connected only through ${c}`;
    case 4:
      network.cut(a, b);
      network.cut(b, c);
      network.cut(c, a);
      return `${a}, ${c}, ${b} in a one-way ring`;
    default:
      network.isolate(a);
      network.isolate(b);
      return `only ${c} is reachable`;
  }
}

function shuffled(prng: Prng): [number, number, number] {
  const a = prng.int(0, 2);
  const b = (a + prng.int(1, 2)) % 3;
  return [a, b, 3 - a - b];
}

it(
  `stays linearizable across ${faults} network faults (seed ${seed})`,
  async () => {
    const prng = new Prng(seed);
    startWorkload();
    const faultLog: string[] = [];
    for (let fault = 0; fault < faults; fault++) {
      faultLog.push(await injectFault(prng));
      await new Promise((resolve) => setTimeout(resolve, prng.between(0, maxFaultMs)));
      if (prng.chance(0.3)) {
        const victim = prng.int(0, 2);
        await cluster.restart(victim);
        faultLog.push(`node ${victim} killed`);
      }
      network.heal();
      await workload.more(prng.int(1, 100), `operations after: ${faultLog.join(", ")}`);
    }
    await expectAllInOrder();
    console.log(`${faultLog.length} faults, ${workload.completed} linearizable operations`);
  },
  60_000 + faults * 15_000,
);
