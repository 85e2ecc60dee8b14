import { describe, expect, test } from "vitest";
import {
  chooseCluster,
  createCluster,
  withIdentities,
  type Report,
  type Situation,
} from "../../../cluster/identity/bootstrap.js";
import { firstMembers, type Members } from "../../../raft/core/members.js";
import type { Peer } from "../../../raft/handshake/peerDirectory.js";

function peer(id: number, more: Partial<Peer> = {}): Peer {
  const identity = { id, clusterId: undefined, publicKey: `k${id}`, certificateId: `c${id}` };
  return {
    ...identity,
    secret: undefined,
    secretNumber: 0,
    isCppCompatible: false,
    knownVersion: 2,
    ...more,
  };
}

/** The view of a node whose config file has `size` nodes, and that has reached `reached`. */
function view(size: number, reached: readonly Peer[]): Members {
  const members = Array.from({ length: size }, (_, id) => ({ id, addresses: [`n${id}:1`] }));
  return withIdentities(firstMembers(members), reached);
}

const all = [0, 1, 2].map((id) => peer(id));

function report(id: number, members: Members | null, more: Partial<Peer> = {}): Report {
  return { peer: peer(id, { clusterId: members?.clusterId, ...more }), members, isDialed: true };
}

/** By default, node 0 of three that have all reached each other. */
function choose(more: Partial<Situation> = {}): Members | string {
  const listed = more.listed ?? view(3, all);
  const reports = [1, 2].map((id) => report(id, listed));
  const choice = chooseCluster({
    self: peer(0),
    mode: "all",
    listed,
    reports,
    waitedMs: 0,
    ...more,
  });
  return "members" in choice ? choice : choice.message;
}

describe("a new cluster", () => {
  test("is created by node 0 alone, with every node's identity and a random ID", () => {
    const [first, second] = [choose(), choose()] as Members[];
    expect(first!.members).toEqual(view(3, all).members);
    expect(first!.clusterId).toMatch(/^[0-9a-f]{32}$/);
    expect(first!.clusterId).not.toBe(second!.clusterId);
    const reports = [0, 2].map((id) => report(id, view(3, all)));
    expect(choose({ self: peer(1), reports, waitedMs: 1e9 })).toContain("waiting for node 0");
  });

  test("needs all nodes, or a majority with --new-cluster", () => {
    const listed = view(3, all.slice(0, 2));
    expect(choose({ listed })).toContain("waiting for node 2");
    expect(choose({ listed, mode: "majority" })).toHaveProperty("clusterId");
    expect(choose({ listed: view(4, all.slice(0, 2)), mode: "majority" })).toContain("nodes 2, 3");
    expect(choose({ mode: "never" })).toContain("existing cluster");
  });

  test("is created by a later node only after node 0 has had time to", () => {
    const listed = view(3, all.slice(1));
    const situation = { self: peer(1), listed, mode: "majority" } as const;
    expect(choose(situation)).toContain("waiting");
    expect(choose({ ...situation, waitedMs: 1_000 })).toHaveProperty("clusterId");
  });

  test.each<[string, Report]>([
    ["the initial member lists differ", report(2, view(5, all))],
    [
      "not reached the same node 1",
      report(2, view(3, [all[0]!, peer(1, { publicKey: "x" }), all[2]!])),
    ],
    ["waiting for an existing cluster", report(2, null)],
    ["commandCodec=boost", report(2, view(3, all), { knownVersion: 1 })],
    ["only one of nodes 0 and 2 has data", report(2, view(3, all), { isCppCompatible: true })],
    ["found an existing cluster", { ...report(7, createCluster(view(8, []))), isDialed: false }],
  ])("is not created, even with --new-cluster: %s", (reason, other) => {
    const reports = [report(1, view(3, all)), report(2, view(3, all)), other].toReversed();
    expect(choose({ mode: "majority", reports })).toContain(reason);
  });

  test("is not created if two nodes share a certificate", () => {
    const listed = view(3, [peer(1, { certificateId: "c0" }), ...all]);
    expect(choose({ listed })).toContain("same certificate");
  });
});

function without(members: Members, ...ids: number[]): Members {
  return { ...members, members: members.members.filter(({ id }) => !ids.includes(id)) };
}

describe("an existing cluster", () => {
  const real = createCluster(view(4, [...all, peer(3)]));

  test("is adopted only once it lists this node's key, and only if it is the expected one", () => {
    const reports = [report(1, real)];
    expect(choose({ reports })).toBe(real);
    expect(choose({ reports, self: peer(0, { publicKey: "new" }) })).toContain(
      "waiting for its leader",
    );
    expect(choose({ reports, clusterId: "f".repeat(32) })).toContain("found an existing cluster");
  });

  test("is not adopted from a removed node, even if it accuses the others", () => {
    const [honest, forged] = [without(real, 3), without(real, 1, 2)];
    const reports = [report(3, forged), report(1, honest), report(2, honest)];
    expect(choose({ reports })).toBe(honest);
    expect(choose({ reports: reports.slice(0, 2) })).toContain("found an existing cluster");
  });

  test("is not adopted from a removed node that uses many keys, or that alone was dialed", () => {
    const [honest, forged] = [without(real, 3), without(real, 1, 2)];
    const withAnyKey = { ...forged, nextId: 3 };
    const copies = ["a", "b", "c"].map((publicKey) => report(3, withAnyKey, { publicKey }));
    const accuser = {
      ...report(1, withIdentities(honest, [peer(0, { publicKey: "old" })])),
      isDialed: false,
    };
    expect(choose({ reports: [...copies, accuser] })).toContain("found an existing cluster");
  });

  test("is adopted from a member that connected, if the only configured peer is outdated but lists it", () => {
    const outdated = report(1, withIdentities(real, [peer(0, { publicKey: "old" })]));
    const current = without(real, 1);
    const inbound = { ...report(3, current), isDialed: false };
    expect(choose({ reports: [outdated, inbound] })).toBe(current);
    const impostor = { ...report(3, current, { publicKey: "x" }), isDialed: false };
    expect(choose({ reports: [outdated, impostor] })).toContain("waiting for its leader");
  });

  test("is awaited with a remedy, if every configured peer is reported as removed", () => {
    const before = { ...real, ...view(3, [peer(0, { publicKey: "old" }), ...all]) };
    const reports = [report(1, before), report(2, before)];
    const withInbound = (members: Members): Members | string =>
      choose({ reports: [...reports, { ...report(3, members), isDialed: false }] });
    expect(withInbound(without(real, 1, 2))).toMatch(
      /reports nodes 1, 2 as removed.*member list.*stop nodes 1, 2 and restart this node/,
    );
    // Node 2 is still a member, so it will catch up. Another cluster knows nothing about these nodes.
    for (const members of [without(real, 1), createCluster(without(real, 1, 2))])
      expect(withInbound(members)).toMatch(/at its recorded address$/);
  });

  test("is not adopted from a node that merely connected, if a configured peer has another", () => {
    const inbound = { ...report(2, createCluster(view(3, all))), isDialed: false };
    const reports = [inbound, report(1, withIdentities(real, [peer(0, { publicKey: "old" })]))];
    expect(choose({ reports })).toContain("waiting for its leader");
    expect(choose({ reports: [inbound] })).toBe(inbound.members);
  });
});
