/** Attacks by a removed node that has kept its disk and its certificate. */

import { describe, expect, test } from "vitest";
import type { MemberState } from "../../../cluster/identity/memberFile.js";
import { quarantine, readMemberState } from "../../../cluster/identity/quarantine.js";
import { knownVersion } from "../../../cluster/knownVersion.js";
import { Tokens } from "../../../kvserver/api/etcd/authTokens.js";
import { KVDescriptor } from "../../../kvserver/api/etcd/gen/services.js";
import { UserPrincipal } from "../../../kvserver/state/users/clients.js";
import { silentLogger } from "../../../lib/logger.js";
import { Access_Stub, Maintenance_Stub, raftRpc_Stub } from "../../../proto/index.js";
import type { Members } from "../../../raft/core/members.js";
import { MemberKey } from "../../../raft/handshake/memberKey.js";
import { NodeHandshake } from "../../../raft/handshake/nodeHandshake.js";
import { PeerDirectory } from "../../../raft/handshake/peerDirectory.js";
import { MprpcChannel, RpcError, RpcProvider } from "../../../rpc/index.js";
import { createClientTlsOptions } from "../../../rpc/tls/tlsDirectory.js";
import { Caller } from "../../kvserver/api/etcd/caller.js";
import { eventually } from "../../support/eventually.js";
import { closeAfterTest, createProcesses, startProcesses } from "../../support/fixtures.js";
import { freePorts } from "../../support/freePorts.js";
import type { ProcessCluster } from "../../support/processCluster.js";

const raft = {
  clusterVersion: knownVersion,
  knownVersion,
  setSupportedVersion() {},
  nodeConnected() {},
};

/** Kills node 2 and removes it. Returns what is on its disk once nodes 0 and 1 have committed the removal. */
async function removeNode2(cluster: ProcessCluster): Promise<MemberState> {
  await cluster.stop(2);
  await cluster.leader();
  await cluster.client.members.remove(2);
  for (const id of [0, 1])
    await eventually(`node ${id} to store the removal`, async () => {
      const state = await readMemberState(cluster.nodeDir(id));
      return state!.members!.members.length === 2;
    });
  return (await readMemberState(cluster.nodeDir(2)))!;
}

/** Claims to be node `me`, and presents `members` as the member list. */
async function createImpostor(me: number, memberKey: MemberKey, members: Members) {
  return new NodeHandshake({
    allowPlaintext: true,
    me,
    memberKey,
    raft,
    directory: Object.assign(new PeerDirectory(me, members), { check: () => null }),
    introduce: () => ({ addresses: ["127.0.0.1:1"], members }),
  });
}

describe.each([
  ["with certificates", true],
  ["without certificates", false],
])("a removed node %s", (_name, tls) => {
  /** Attacks node 0 under every kind of ID, with a member list that omits node 0 and would make the claim true. */
  async function attack(
    cluster: ProcessCluster,
    { key, members: kept }: MemberState,
  ): Promise<void> {
    const { host, port } = cluster.nodes[0]!;
    const security = tls ? { tls: createClientTlsOptions(cluster.certs("node2")) } : {};
    await eventually("node 0 to listen", async () => (await cluster.status(0)) !== null);
    for (const me of [1, 2, 3, 99]) {
      const members = [{ ...kept!.members[2]!, id: me }];
      const forged = { ...kept!, index: 1e12, nextId: 100, members };
      const honest = (await createImpostor(me, key, forged)).credentialsFor(0);
      // Unlike an honest node, it uses the connection even if the server says that it is not a member.
      const credentials: Pick<typeof honest, "authenticate"> = {
        authenticate: (connection) => honest.authenticate(connection).catch(() => {}),
      };
      const channel = closeAfterTest(new MprpcChannel({ host, port, credentials, ...security }));
      const vote = { Term: 1_000, CandidateId: me, LastLogIndex: 1e6, LastLogTerm: 999 };
      await expect(new raftRpc_Stub(channel).RequestVote(vote)).rejects.toMatchObject({
        code: "UNAUTHENTICATED",
      });
      const status = await new Maintenance_Stub(channel).Status({});
      expect(status).toMatchObject({ nodeId: 0, lastLogIndex: 0 });
    }
    expect(cluster.unexpectedExits).toEqual([]);
  }

  test("is no member for a node that has no leader, has restarted or is rebuilding", async () => {
    const cluster = await startProcesses(3, [], { tls });
    await cluster.client.put("x", "1");
    const kept = await removeNode2(cluster);
    await cluster.stop(1);
    await eventually("no leader", async () => (await cluster.status(0))?.leaderId === null);
    await attack(cluster, kept);
    await cluster.restart(0);
    await attack(cluster, kept);
    cluster.start(1);
    await cluster.client.put("x", "2");
    expect((await cluster.client.members.list()).members.map(({ addresses }) => addresses)).toEqual(
      cluster.ports.slice(0, 2).map((port) => [`127.0.0.1:${port}`]),
    );
    await cluster.stopAll();
    // `--rebuild` rejects one of two voters, so do what it would have done.
    await quarantine(cluster.nodeDir(0), silentLogger);
    cluster.start(0);
    await attack(cluster, kept);
  });
});

test("a removed node can't take over a member's ID by posing as its wiped disk", async () => {
  const cluster = await startProcesses(5);
  await cluster.client.put("x", "1");
  await cluster.stop(1);
  const leader = await cluster.leader();
  const before = (await readMemberState(cluster.nodeDir(leader)))!.members!;
  const { clusterId: _, secrets: _secrets, ...empty } = before;
  const impostor = await createImpostor(1, MemberKey.generate(), empty);
  const { host, port } = cluster.nodes[leader]!;
  const channel = closeAfterTest(new MprpcChannel({ host, port }));
  await expect(impostor.credentialsFor(leader).authenticate(channel)).rejects.toThrow(RpcError);
  // Commit a later membership change, so that an entry with the impostor's key could not be pending.
  await cluster.client.members.add("127.0.0.1:1");
  const after = await eventually("the change", async () => {
    const { members } = (await readMemberState(cluster.nodeDir(leader)))!;
    return members!.nextId === 6 && members!;
  });
  expect(after.members[1]).toEqual(before.members[1]);
});

test("one peer can't make a lagging node exit as removed", async () => {
  const cluster = await startProcesses(3);
  await cluster.client.put("x", "1");
  await cluster.stopAll();
  const { key, members } = (await readMemberState(cluster.nodeDir(2)))!;
  const forged = { ...members!, index: 1e12, members: members!.members.slice(1) };
  let probes = 0;
  const impostor = await createImpostor(2, key, forged);
  const provider = new RpcProvider();
  provider.notifyService({
    descriptor: impostor.descriptor,
    authenticates: true,
    callMethod(method, controller, request, done) {
      if (method.name === "Prove") probes++;
      impostor.callMethod(method, controller, request, done);
    },
  });
  await provider.run("127.0.0.1", cluster.ports[2]!);
  cluster.defer(() => provider.close(0));
  cluster.start(0);
  await eventually(
    "node 0 to hear the lie repeatedly",
    async () => probes > 3 || cluster.exits.length > 0,
  );
  cluster.start(1);
  await cluster.client.put("x", "2");
  expect(cluster.unexpectedExits).toEqual([]);
});

test("a removed node can't forge etcd tokens, and earlier tokens expire", async () => {
  const cluster = await createProcesses(3);
  const [etcdPort] = await freePorts(1);
  cluster.start(0, ["--set", `etcdPort=${etcdPort}`]);
  for (const id of [1, 2]) cluster.start(id);
  await cluster.client.put("x", "1");
  const { host, port } = cluster.nodes[await cluster.leader()]!;
  const secret = { user: "root", id: new Uint8Array(16), password: "a".repeat(32), is_token: true };
  await new Access_Stub(closeAfterTest(new MprpcChannel({ host, port }))).Change({
    set_user: { name: "root", admin: true },
    add_secret: secret,
  });
  const root = cluster.clerk({ login: { user: "root", password: secret.password } });
  const caller = closeAfterTest(new Caller(`127.0.0.1:${etcdPort}`));
  const read = () => caller.call(KVDescriptor, "Range", { key: Buffer.from("x") });
  const { members } = (await readMemberState(cluster.nodeDir(2)))!;
  caller.token = new Tokens(() => members!.secrets![0]).issue(new UserPrincipal("root", secret.id));
  await eventually("a member's token to be accepted", async () => "reply" in (await read()));

  await cluster.stop(2);
  await root.members.remove(2);
  await eventually("the token to be rejected", async () => {
    const outcome = await read();
    return "text" in outcome && outcome.text === "etcdserver: invalid auth token";
  });
  await caller.login("root", secret.password);
  expect(await read()).toHaveProperty("reply");
});
