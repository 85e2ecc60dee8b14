import { describe, expect, it } from "vitest";
import { readMembers, type MemberList } from "../../clerk/connection/memberList.js";
import { memberCommand } from "../../cli/member.js";
import { ClusterMethods } from "../../proto/index.js";
import { RpcStatus } from "../../rpc/status.js";
import { readRevocationList } from "../../rpc/tls/tlsDirectory.js";
import { FakeCluster } from "../clerk/fakeCluster.js";
import { startSecured } from "../support/access.js";
import { eventually } from "../support/eventually.js";
import { closeAfterTest } from "../support/fixtures.js";
import { readCertificateId } from "../support/nodeIdentity.js";
import {
  outputOf,
  runInTerminal,
  type CommandResult,
  type TestTerminal,
} from "../support/terminal.js";

/** Runs `mprpc-raft member` against `cluster`, with the node on port 29016 as the configured address. */
const run = (...args: Parameters<typeof start>): Promise<CommandResult> =>
  args[0].wait(start(...args));

function start(
  cluster: FakeCluster,
  args: readonly string[],
  provided: Partial<TestTerminal> = {},
  change = (list: MemberList): MemberList => list,
): Promise<CommandResult> {
  const command = memberCommand(
    {
      environment: cluster.clock,
      connect: ({ port }) => cluster.node(port),
    },
    ({ addresses }) =>
      new Promise((resolve, reject) => {
        const node = cluster.node(Number(addresses[0]!.split(":")[1]));
        node.call!(ClusterMethods.ListMembers, {}, 1_000, (list, failure) =>
          list ? resolve(change(readMembers(list))) : reject(new Error(failure!.text)),
        );
      }),
  );
  const terminal = { env: { KV_NODES: "nodes.conf" }, ...provided };
  return runInTerminal(command, args, terminal);
}

function withNode1Lagging(list: MemberList): MemberList {
  return list.reportedBy === 1 ? { ...list, index: 0 } : list;
}

function threeNodes(): FakeCluster {
  return new FakeCluster({ 0: 29016, 1: 29017, 2: 29018 }, 0);
}

describe("member list", () => {
  it("shows each node and the cluster's fault tolerance", async () => {
    const cluster = new FakeCluster({ 0: 29016, 1: 29017, 2: 29018, 3: 4 }, 0);
    cluster.cutOff(29018);
    cluster.details = { 2: { behind: 7 }, 3: { role: 1, becomes_voter: true, replaces: 2 } };
    const { out } = await run(cluster, ["list"]);
    expect(out).toBe(`2 of 3 voters are reachable: the cluster tolerates no further failure.
id  role     address     reachable  lag
0   voter    node:29016  yes        0    leader
1   voter    node:29017  yes        0
2   voter    node:29018  no         7
3   learner  node:4      yes        0    will replace node 2
`);
  });

  it("shows the configured nodes of a cluster of only C++ nodes", async () => {
    const cluster = threeNodes();
    for (const port of [29016, 29017, 29018]) {
      const node = cluster.node(port);
      node.protocolVersion = node.speaks = 1;
    }
    const { out } = await run(cluster, ["list"]);
    expect(out).toContain("3 of 3 voters are reachable");
    expect(out).toMatch(/^0 +voter +node:29016 +yes +leader$/m);
  });

  it("computes fault tolerance from the links between all nodes", async () => {
    const cluster = threeNodes();
    cluster.brokenLinks = [[1, 2]];
    expect((await run(cluster, ["list"])).out).toContain(
      '3 of 3 voters are reachable, but some cannot reach each other (see "npx mprpc-raft doctor"): the cluster tolerates no failure.\n',
    );
    expect((await run(cluster, ["remove", "0"], { answers: ["n"] })).out).toContain(
      "The cluster tolerates no failure now, and has no connected, up-to-date quorum afterwards.",
    );
  });

  it("prints JSON", async () => {
    const { out } = await run(threeNodes(), ["list", "--json"]);
    expect(JSON.parse(out)).toMatchObject({
      leader: 0,
      members: [{ id: 0 }, { id: 1 }, { id: 2 }],
    });
  });
});

describe("a membership change", () => {
  it("prints the fault tolerance and the command that starts the new node", async () => {
    const cluster = new FakeCluster({ 0: 29016, 1: 29017, 2: 29018, 3: 4 }, 0);
    cluster.details = { 3: { role: 1, becomes_voter: true } };
    cluster.cutOff(4);
    cluster.nextId = 3;
    const { out, code } = await run(cluster, ["add", "node:4"]);
    expect(code).toBe(0);
    expect(out).toBe(`The cluster tolerates 1 failure now, and 1 afterwards.
Node 3 was added to the cluster. To start it, run on the new machine:
  npx mprpc-raft server --join node:29016,node:29017,node:29018 --listen node:4 --data-dir DIR
For an embedded node, start the application at node:4 with an empty dataDir instead.
`);
  });

  it("is rejected if a node is to replace itself", async () => {
    const { code, err } = await run(threeNodes(), ["replace", "1", "1"]);
    expect(code).toBe(1);
    expect(err).toContain("node 1 can't replace itself");
  });

  it("asks for confirmation if it reduces fault tolerance", async () => {
    const cluster = threeNodes();
    const no = await run(cluster, ["remove", "2"], { answers: ["n"] });
    expect(no).toMatchObject({ code: 1, err: "Continue? [y/N] n\n" });
    expect(no.out).toBe(
      "The cluster tolerates 1 failure now, and none afterwards.\nNothing was changed.\n",
    );
    expect(await run(cluster, ["remove", "2"])).toMatchObject({ code: 2 });
    expect(cluster.changes).toEqual([]);
    expect(await run(cluster, ["remove", "2"], { answers: ["y"] })).toMatchObject({ code: 0 });
    expect(await run(cluster, ["remove", "1", "--yes", "--force"])).toMatchObject({ code: 0 });
    expect(cluster.changes).toEqual([
      'RemoveMember {"id":2,"force":false}',
      'RemoveMember {"id":1,"force":true}',
    ]);
  });

  it("fails with the cluster's error message", async () => {
    const cluster = threeNodes();
    const text = "node 7 is not a member";
    cluster.rejection = { status: RpcStatus.NOT_FOUND, text, sent: true };
    const { code, err } = await run(cluster, ["promote", "7"]);
    expect({ code, err }).toEqual({
      code: 1,
      err: `mprpc-raft: request rejected: the PromoteMember was not applied; 127.0.0.1:29016: ${text}\n`,
    });
  });

  it("prints no fault tolerance for an unknown node", async () => {
    const { code, err, out } = await run(threeNodes(), ["remove", "7", "--yes"]);
    const text = 'node 7 is not a member of the cluster: see "npx mprpc-raft member list"';
    expect({ code, err, out }).toEqual({
      code: 1,
      err: `mprpc-raft: request rejected: ${text}\n`,
      out: "",
    });
  });

  it.each(["remove 2", "replace 2 node:4", "add node:4"])(
    "%s names the recovery and its condition only without a quorum",
    async (change) => {
      const args = [...change.split(" "), "--yes", "--timeout", "300"];
      const [degraded, lost] = [
        threeNodes(),
        new FakeCluster({ 0: 29016, 1: 29017, 2: 29018 }, -1),
      ];
      degraded.cutOff(29018);
      expect((await run(degraded, args)).out).not.toContain("recover");
      for (const port of [29017, 29018]) lost.cutOff(port);
      const { code, out } = await run(lost, args);
      expect(out).toMatch(/Only if .* permanently lost.* recovering-from-quorum-loss/);
      expect(code).toBe(1);
    },
  );

  it("waits no longer than --timeout for a leader", async () => {
    const ports = { 0: 29016, 1: 29017, 2: 29018, 3: 4 };
    const cluster = new FakeCluster(ports, 0);
    cluster.details = { 3: { role: 1, becomes_voter: true, behind: 5 } };
    cluster.nextId = 3;
    const ran = start(cluster, ["add", "node:4", "--timeout", "300"]);
    // The command measures its timeout in real time.
    const passing = setInterval(() => void cluster.clock.advance(1), 1);
    await eventually("the change", async () => cluster.changes.length === 1);
    cluster.change(ports, -1);
    const { code, err } = await ran;
    clearInterval(passing);
    expect(code).toBe(1);
    expect(err).toContain("membership change started, but no leader for 300 ms");
  });

  it("replaces a node with a new node or an existing learner", async () => {
    const cluster = threeNodes();
    await run(cluster, ["replace", "2", "node:4"]);
    await run(cluster, ["replace", "2", "1"]);
    expect(cluster.changes).toEqual([
      'AddMember {"replaces":2,"addresses":["node:4"]}',
      'AddMember {"replaces":2,"addresses":["node:29017"]}',
    ]);
  });
});

describe("a removal", () => {
  it("says what to rotate, and to block the machine without TLS", async () => {
    const { out } = await run(threeNodes(), ["remove", "2", "--yes"]);
    expect(out).toContain("All etcd tokens are now invalid");
    expect(out).toContain("All members have committed the removal.");
    expect(out).toContain("all password hashes");
    expect(out).toContain("firewall");
    expect(out).not.toContain("revoked.txt");
  });

  it("is not reported while the replacement has not started", async () => {
    const cluster = new FakeCluster({ 0: 29016, 1: 29017, 2: 29018, 3: 4 }, 0);
    cluster.details = { 3: { role: 1, becomes_voter: true, replaces: 2 } };
    cluster.cutOff(4);
    cluster.nextId = 3;
    const { out } = await run(cluster, ["replace", "2", "node:4"]);
    expect(out).toContain("Node 2 remains a member until its replacement has caught up");
    expect(out).not.toContain("was removed");
  });

  it("does not count a member that responds but has not committed it", async () => {
    const cluster = threeNodes();
    const ran = start(cluster, ["remove", "2", "--yes", "--timeout", "300"], {}, withNode1Lagging);
    // The command measures its timeout in real time.
    const passing = setInterval(() => void cluster.clock.advance(1), 1);
    const { out } = await ran.finally(() => clearInterval(passing));
    expect(out).toContain("not confirmed by node 1");
  });

  it("revokes the certificate, and names the members that still trust it", async () => {
    const cluster = closeAfterTest(await startSecured(4));
    const leader = await cluster.leader();
    const [down, removed] = [(leader + 1) % 4, (leader + 2) % 4];
    const certificateId = readCertificateId(cluster.certs(`node${removed}`));
    const env = { KV_NODES: cluster.nodesFile, KV_CERTS: cluster.certs("root") };
    const member = (...args: string[]) => outputOf(runInTerminal(memberCommand({}), args, { env }));
    await eventually("all certificates to be listed", async () =>
      (await member("list")).includes(certificateId),
    );
    await cluster.stop(down);
    const out = await member("remove", `${removed}`, "--yes");
    expect(out).toContain(`not confirmed by node ${down}.`);
    expect(out).toContain(`npx mprpc-raft cert revoke DIR ${certificateId}`);
    expect(out).not.toContain("firewall");
    expect([...readRevocationList(env.KV_CERTS)]).toEqual([certificateId]);
    for (const id of [leader, (leader + 3) % 4])
      expect(cluster.node(id).raft.committedMembers.revokedCertificates).toEqual([certificateId]);
  });
});

/** The leader reports node 2 as unreachable in this many member lists after the change, as a new leader may. */
async function removeNode3(silentLists: number): Promise<string> {
  const cluster = new FakeCluster({ 0: 29016, 1: 29017, 2: 29018, 3: 29019 }, 0);
  cluster.details = {
    get 2() {
      return cluster.changes.length > 0 && silentLists-- > 0 ? { reachable: false } : {};
    },
  };
  // The command waits in real time.
  const passing = setInterval(() => void cluster.clock.advance(1), 1);
  return outputOf(start(cluster, ["remove", "3", "--yes"]).finally(() => clearInterval(passing)));
}

describe("the summary after a change", () => {
  it("waits for a new leader to hear from its followers", async () => {
    expect(await removeNode3(2)).toContain("3 of 3 voters are reachable");
  });

  it("reports a follower that stays unreachable", async () => {
    expect(await removeNode3(Infinity)).toContain("2 of 3 voters are reachable");
  });
});
