import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { Clerk } from "../../clerk/index.js";
import type { Command } from "../../cli/commandLine.js";
import { command as member } from "../../cli/member.js";
import { command as status } from "../../cli/status.js";
import { command as user } from "../../cli/user.js";
import { diagnose } from "../../cluster/admin/diagnosis/diagnosis.js";
import { startTestCluster } from "../../embed/testing/index.js";
import { createStatuses } from "../cluster/admin/status.js";
import { eventually } from "../support/eventually.js";
import { freePorts } from "../support/freePorts.js";
import { outputOf, runInTerminal } from "../support/terminal.js";

const storeTerms = /keys|revision|lease|watch|quota|history|session|etcd/i;

class Gate {
  readonly name = "gate";
  open = (): void => {};

  async apply(command: string): Promise<void> {
    if (command === "wait") await new Promise<void>((resolve) => (this.open = resolve));
  }

  snapshot(): string {
    return "";
  }

  restore(): void {}
}

async function start() {
  const [adminPort] = await freePorts(1);
  const settings = { adminPort: adminPort!, clusterName: "staging" };
  const cluster = await startTestCluster({ nodes: 1, stateMachine: () => new Gate(), settings });
  const address = `127.0.0.1:${cluster.nodes[0]!.port}`;
  return {
    cluster,
    address,
    run: (command: Command, ...args: string[]) =>
      runInTerminal(command, args, { env: { KV_NODES: address } }),
    get: async (path: string) => (await fetch(`http://127.0.0.1:${adminPort}${path}`)).text(),
  };
}

describe("a cluster with a custom state machine", () => {
  let running: Awaited<ReturnType<typeof start>>;
  beforeAll(async () => void (running = await start()));
  afterAll(() => running.cluster.close());

  test("is named by the commands and the admin port, which show nothing of the store", async () => {
    const { run, get } = running;
    const texts = await Promise.all([
      outputOf(run(status)),
      outputOf(run(status, "--json")),
      ...["/api/overview", "/api/forecast", "/metrics"].map(get),
    ]);
    expect(texts[0]).toContain("State machine: gate\n");
    expect(texts[1]).not.toContain("limitingNode");
    expect(JSON.parse(texts[2]!)).toMatchObject({ stateMachine: "gate", clusterName: "staging" });
    expect(texts[4]).toMatch(/^mprpc_snapshot_bytes \d/m);
    // The runtime's metrics and the request counters name whatever exists or was called.
    const lines = texts.join("\n").replaceAll(/^.*nodejs_.*$/gm, "");
    expect(lines).not.toMatch(storeTerms);
  });

  test("rejects the store's clients at once, and says what it runs", async () => {
    const { run, address } = running;
    const text = 'this cluster runs the state machine "gate", not the key-value store';
    const clerk = new Clerk(address);
    onTestFinished(() => clerk.close());
    const error = { code: "NOT_SUPPORTED", message: expect.stringContaining(text) as string };
    await expect(clerk.put("a", "1")).rejects.toMatchObject({ ...error, mayHaveHappened: false });
    await expect(clerk.get("a")).rejects.toMatchObject(error);
    await expect(clerk.lock("a")).rejects.toMatchObject(error);
    const { code, err } = await run(user, "list");
    expect([code, err]).toEqual([1, expect.stringContaining(text)]);
  });

  test("accepts membership changes, and says how to start an embedded node", async () => {
    const { run, address } = running;
    // This Clerk's first call waits for a probe, which the node rejects.
    const clerk = new Clerk(address);
    onTestFinished(() => clerk.close());
    const { id } = await clerk.members.add("127.0.0.1:1", { learner: true });
    expect(await outputOf(run(member, "remove", String(id)))).not.toMatch(/etcd|password/);
    const added = await outputOf(run(member, "add", "127.0.0.1:2", "--learner"));
    expect(added).toContain(`address: "127.0.0.1:2", peers: ["${address}","127.0.0.1:2"]`);
  });

  test("counts a command as applied only when apply has finished", async () => {
    const { cluster, address, get } = running;
    const clerk = new Clerk(address);
    onTestFinished(() => clerk.close());
    const getBacklog = async (): Promise<number> => {
      const { commitIndex, lastApplied } = (await clerk.status({ node: 0 }))[0]!.status!;
      return commitIndex - lastApplied;
    };
    const replica = cluster.replica(0);
    const results = ["a", "wait", "b", "c"].map((command) => replica.propose(command));
    await results[0];
    await eventually("three commands to wait", async () => (await getBacklog()) === 3);
    const metrics = await get("/metrics");
    const read = (name: string) => Number(new RegExp(`^${name} (\\d+)`, "m").exec(metrics)![1]);
    expect(read("mprpc_commit_index") - read("mprpc_applied_index")).toBe(3);
    replica.stateMachine.open();
    await Promise.all(results);
    expect(await getBacklog()).toBe(0);
  });
});

const behind = (applyLagMs: number, appliedPerS: number) => ({
  lastApplied: 3,
  load: { applyLagMs, appliedPerS },
});

describe("the diagnosis", () => {
  const custom = { application: "custom:gate", embedded: true, lastApplied: 10, maxDataBytes: 0 };
  const find = (...nodes: (object | string)[]) => {
    const all = nodes.map((node) => (typeof node === "string" ? node : { ...custom, ...node }));
    return diagnose(createStatuses(nodes.length, ...all), 1_000).findings;
  };

  test("tells a stuck state machine from a slow one", () => {
    expect(find(behind(0, 0), behind(10_000, 2), behind(10_000, 0))).toMatchObject([
      { id: "apply-stuck", severity: "critical", node: 2 },
      { id: "apply-slow", severity: "warning", node: 1 },
    ]);
  });

  test.each([[[2]], [[0, 1, 2]]])("promises no rebuild when nodes %j diverge", (differingNodes) => {
    const [finding] = find({ differingNodes }, {}, {});
    expect(finding!.why).toContain("not deterministic");
    expect(finding!.remedy).not.toContain("automatically");
  });

  test("gives embedded nodes no advice that applies only to servers", () => {
    const store = { application: "kv", directory: "/data/node0" };
    const expiring = { ...store, certificateExpiresAtMs: 2_000, caExpiresAtMs: 3_000 };
    const findings = find(
      expiring,
      { ...store, diskIsLow: true },
      store,
      "ECONNREFUSED",
      "certificate has expired",
    );
    expect(findings).toHaveLength(4);
    for (const { remedy } of findings)
      expect(remedy).not.toMatch(/journalctl|config file|exit code| -i |\.log/);
  });
});
