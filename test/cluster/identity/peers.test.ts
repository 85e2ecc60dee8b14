/** What a member does with its peers' introductions, and what it tells them. */

import { expect, test } from "vitest";
import { createCluster } from "../../../cluster/identity/bootstrap.js";
import { Peers } from "../../../cluster/identity/peers.js";
import { silentLogger } from "../../../lib/logger.js";
import { firstMembers, type Members } from "../../../raft/core/members.js";
import { MemberKey } from "../../../raft/handshake/memberKey.js";
import type { NodeCredentials } from "../../../raft/handshake/nodeCredentials.js";
import { NodeHandshake } from "../../../raft/handshake/nodeHandshake.js";
import type { Introduction } from "../../../raft/handshake/nodeHello.js";
import { PeerDirectory } from "../../../raft/handshake/peerDirectory.js";
import type { Raft } from "../../../raft/raft.js";
import type { RaftPeer } from "../../../raft/raftPeer.js";
import { serve } from "../../rpc/support.js";
import { closeLater } from "../../support/cleanup.js";
import { eventually } from "../../support/eventually.js";

const keys = [0, 1, 2].map(() => MemberKey.generate());
const listed = firstMembers(keys.map((_, id) => ({ id, addresses: [`n${id}:1`] })));
const three: Members = {
  ...createCluster(listed),
  index: 2,
  members: listed.members.map((member) => ({ ...member, publicKey: keys[member.id]!.publicKey })),
};
const versions = {
  clusterVersion: 2,
  knownVersion: 2,
  setSupportedVersion() {},
  nodeConnected() {},
};

function without(id: number): Members {
  return { ...three, index: 9, members: three.members.filter((member) => member.id !== id) };
}

/** Starts node 0, whose Raft is a leader that records its proposals. */
function startLeader(committed = three) {
  const seen = {
    proposed: [] as Members[],
    saved: [] as unknown[],
    reconnects: 0,
    removals: 0,
    failures: [] as string[],
    warnings: [] as string[],
    credentials: [] as NodeCredentials[],
  };
  const raft = {
    ...versions,
    hasSettledLeader: true,
    members: three,
    committedMembers: three,
    bootstrap() {},
    status: () => ({ followers: [] }),
    readIndex: (done: (index: number) => void) => done(2),
    getState: () => ({ isLeader: true }),
    changeMembers: (next: Members) => seen.proposed.push(next),
  };
  const peers = new Peers({
    me: 0,
    trust: { allowPlaintext: true },
    raft: raft as unknown as Raft,
    state: { key: keys[0]!, members: committed },
    readiness: { hasBeenReady: true, findProblem: async () => null },
    save: async ({ members }) => void seen.saved.push(members),
    listed,
    mode: "all",
    addresses: [],
    seeds: [],
    options: {},
    connect(_, { credentials }) {
      seen.credentials.push(credentials as NodeCredentials);
      return { reconnect: () => seen.reconnects++ } as unknown as RaftPeer;
    },
    onRemoved: () => seen.removals++,
    onFailure: ({ name }) => seen.failures.push(name),
    log: { ...silentLogger, warn: (_, text) => seen.warnings.push(text) },
  });
  for (const id of [1, 2]) peers.connect(id);
  peers.start();
  closeLater(() => peers.stop());
  return { peers, raft, seen };
}

/** A peer that claims to be node `me`, and that records the leader's introduction. */
function createPeer(
  me: number,
  memberKey: MemberKey,
  members: Members,
  more: { addresses?: string[]; isCppCompatible?: boolean } = {},
) {
  const { addresses = [], isCppCompatible = false } = more;
  const heard: Introduction[] = [];
  const handshake = new NodeHandshake({
    allowPlaintext: true,
    me,
    memberKey,
    raft: versions,
    directory: new PeerDirectory(me, members, [], () => isCppCompatible),
    introduce: () => ({ addresses, members }),
    onPeer: (_, introduction) => heard.push(introduction),
  });
  return { handshake, heard };
}

async function dial(
  client: NodeHandshake,
  server: NodeHandshake,
  to: number,
  address = `n${to}:1`,
): Promise<void> {
  const { channel } = await serve([server]);
  await client.credentialsFor(to).authenticate(Object.assign(channel, { address }));
}

function connect(
  client: NodeHandshake,
  server: NodeHandshake,
  to: number,
  address = `n${to}:1`,
): Promise<void> {
  return dial(client, server, to, address).catch(() => {});
}

test("a member's new address is dialed at once, and proposed for the log", async () => {
  const { peers, seen } = startLeader();
  await connect(
    createPeer(1, keys[1]!, three, { addresses: ["moved:1"] }).handshake,
    peers.handshake,
    0,
  );
  expect(seen.reconnects).toBe(1);
  const next = await eventually("a proposal", async () => seen.proposed[0]);
  expect(next.members.map(({ addresses }) => addresses[0])).toEqual(["n0:1", "moved:1", "n2:1"]);
});

test("a member that has restarted is dialed again at once", async () => {
  const { peers, seen } = startLeader();
  const [before, after] = [0, 1].map(() => createPeer(1, keys[1]!, three).handshake);
  await seen.credentials[0]!.authenticate((await serve([before!])).channel);
  await dial(before!, peers.handshake, 0);
  expect(seen.reconnects).toBe(0);
  await dial(after!, peers.handshake, 0);
  expect(seen.reconnects).toBe(1);
});

test("only a committed removal is enforced and written to the member file", async () => {
  const { peers, raft, seen } = startLeader();
  raft.members = without(2);
  peers.followLog();
  expect(peers.directory.find(2)).toBeDefined();
  raft.committedMembers = raft.members;
  peers.followLog();
  expect(peers.directory.find(2)).toBeUndefined();
  await peers.stop();
  expect(seen.saved).toEqual([raft.members]);
});

test("a node believes in its removal only when a majority of verified members report it", async () => {
  const { peers, seen } = startLeader();
  const accuse = (me: number, memberKey: MemberKey, secrets = three.secrets!) =>
    connect(createPeer(me, memberKey, { ...without(0), secrets }).handshake, peers.handshake, 0);
  await accuse(1, keys[1]!);
  await accuse(1, keys[1]!);
  await accuse(2, keys[1]!, ["a former secret"]);
  expect([seen.removals, peers.directory.committed]).toEqual([0, three]);
  await accuse(2, keys[2]!);
  expect(seen.removals).toBe(1);
});

test("a new key is proposed only for an empty node that was found at the member's address", async () => {
  const { peers, seen } = startLeader();
  const newKey = MemberKey.generate();
  const wiped = createPeer(1, newKey, listed, { addresses: ["elsewhere:1"] });
  await connect(wiped.handshake, peers.handshake, 0);
  expect(peers.directory.getAddressTexts(1)).toEqual(["n1:1"]);
  await connect(
    peers.handshake,
    createPeer(1, newKey, listed, { isCppCompatible: true }).handshake,
    1,
  );
  await connect(peers.handshake, wiped.handshake, 1, "former:1");
  expect(seen.proposed).toEqual([]);
  await connect(peers.handshake, wiped.handshake, 1);
  expect(seen.proposed[0]!.members[1]!.publicKey).toBe(newKey.publicKey);
});

test("a new key is not proposed unless the other voters could commit it", async () => {
  const { peers, raft, seen } = startLeader();
  raft.readIndex = (done) => done(-1);
  await connect(peers.handshake, createPeer(1, MemberKey.generate(), listed).handshake, 1);
  expect(seen.proposed).toEqual([]);
});

test("a key gets no Raft requests once its replacement is in the log, but may still send them", async () => {
  const { peers, raft, seen } = startLeader();
  const members = three.members.with(1, { ...three.members[1]!, publicKey: "new" });
  raft.members = { ...three, index: 9, members };
  peers.followLog();
  expect(seen.reconnects).toBe(1);
  const old = createPeer(1, keys[1]!, three).handshake;
  await expect(dial(peers.handshake, old, 1)).rejects.toThrow("member key of node 1");
  // It may be the leader that overwrites the entry.
  await dial(old, peers.handshake, 0);
});

test("a node may adopt a cluster in the middle of a handshake", async () => {
  const directory = new PeerDirectory(1, listed);
  const adopting = new NodeHandshake({
    allowPlaintext: true,
    me: 1,
    raft: versions,
    directory,
    onPeer: () => directory.commit(three),
    introduce: () => ({ addresses: [], members: directory.committed }),
  });
  const { handshake, heard } = createPeer(2, keys[2]!, listed);
  await connect(handshake, adopting, 1);
  expect(heard).toEqual([{ addresses: [], members: null }]);
});

test("the membership secrets go only to a node whose key is in the committed list", async () => {
  const { peers } = startLeader();
  const others = [MemberKey.generate(), keys[2]!, keys[1]!].map((own) =>
    createPeer(1, own, listed),
  );
  for (const { handshake } of others) await connect(handshake, peers.handshake, 0);
  expect(others.map(({ heard }) => heard[0]!.members!.secrets)).toEqual([
    undefined,
    undefined,
    three.secrets,
  ]);
});

test("an introduction keeps committed addresses apart from candidates", async () => {
  const { peers } = startLeader();
  const { handshake, heard } = createPeer(1, keys[1]!, three, { addresses: ["moved:1"] });
  await dial(handshake, peers.handshake, 0);
  expect(heard[0]!.members!.members).toEqual(three.members);
  expect(heard[0]!.candidates![1]).toEqual({ id: 1, addresses: ["moved:1", "n1:1"] });
});

test("the leader warns when a member moves to the address of another", async () => {
  const { peers, seen } = startLeader();
  await dial(createPeer(1, keys[1]!, three, { addresses: ["n2:1"] }).handshake, peers.handshake, 0);
  expect(await eventually("a warning", async () => seen.warnings[0])).toContain(
    "also the address of node 2",
  );
});

test.each([
  ["another cluster", 1, createCluster(three)],
  ["its copy", 0, three],
])("a connection from %s stops only a new sole member", async (_, id, theirs) => {
  const alone = startLeader({ ...three, members: three.members.slice(0, 1), nextId: 1 });
  const member = startLeader();
  for (const { peers } of [alone, member])
    await connect(createPeer(id, keys[id]!, theirs).handshake, peers.handshake, 0);
  expect([alone.seen.failures, member.seen.failures]).toEqual([["SplitBrainError"], []]);
  expect(member.peers.splitBrainMonitor.evidence).toContain("a node that dials this address");
});
