import { describe, expect, test } from "vitest";
import {
  parseClusterVersion,
  firstVersion,
  UnknownVersionError,
  versionEntry,
} from "../../../raft/core/clusterVersions.js";
import { Configuration } from "../../../raft/core/configuration.js";
import type { AppendEntries, ClusterVersion, LogEntry } from "../../../raft/core/index.js";
import { CppPolicy } from "../../../raft/cpp/cppPolicy.js";
import {
  appendEntries,
  maxElectionTimeoutMs,
  heartbeatMs,
  createLog,
  TestNode,
  type Setup,
} from "./harness.js";

const second: ClusterVersion = { version: 2, id: new Uint8Array(16).fill(7) };
const third: ClusterVersion = { version: 3, id: new Uint8Array(16).fill(7) };

/** Creates the leader of 3 nodes. It supports version 2, and its whole log is committed. */
function leader(setup: Setup = {}): TestNode {
  return newNode(setup).electAndSync();
}

/** A node that supports version 2, with a log from C++-compatible mode. */
function newNode(setup: Setup = {}): TestNode {
  return new TestNode({ knownVersion: 2, entries: setup.snapshot ? [] : createLog([1]), ...setup });
}

/** The version entries in a node's log. */
function getVersionEntries({ core: { log } }: TestNode): LogEntry[] {
  const entries: LogEntry[] = [];
  for (let index = log.firstIndex; index <= log.lastIndex; index++) entries.push(log.entry(index));
  return entries.filter((entry) => parseClusterVersion(entry) !== undefined);
}

const getNewest = ({ core }: TestNode): number => core.log.versions.newest.version;

/** An AppendEntries from node 1 that carries `entry` as the first log entry. */
function requestWith(entry: LogEntry, commit = 0): AppendEntries {
  return { ...appendEntries({ term: entry.term, commit }), entries: [entry] };
}

test("the first entry of a new cluster sets its version and id, without waiting for a member", () => {
  const node = newNode({ knownVersion: 4, entries: [] });
  node.core.bootstrap({ ...Configuration.of([0, 1, 2]).record, clusterId: "07".repeat(16) });
  node.core.setSupportedVersion(1, 3);
  node.elect();
  expect(parseClusterVersion(node.core.log.entry(1))).toEqual(third);
});

test("a new cluster is C++-compatible if a member has reported that it is", () => {
  const node = newNode({ entries: [] });
  node.core.setSupportedVersion(1, 1);
  expect(getVersionEntries(node.elect())).toEqual([]);
});

test("the leader raises the version once all members report support for it", () => {
  const node = leader();
  node.core.setSupportedVersion(1, 2);
  node.elapse(heartbeatMs);
  expect(getVersionEntries(node)).toEqual([]);
  node.core.setSupportedVersion(2, 2);
  node.elapse(heartbeatMs);
  const { lastIndex } = node.core.log;
  expect(getVersionEntries(node)).toHaveLength(1);
  node.elapse(heartbeatMs);
  expect(node.core.log.lastIndex).toBe(lastIndex);
});

test("a new leader retains the versions that members have reported", () => {
  const node = newNode();
  for (const member of [1, 2]) node.core.setSupportedVersion(member, 2);
  node.electAndSync();
  node.elapse(heartbeatMs);
  expect(getVersionEntries(node)).toHaveLength(1);
});

test("the version is not raised while a member is down, since it may restart with an older binary", () => {
  const node = leader();
  node.core.setSupportedVersion(2, 2);
  node.elapse(maxElectionTimeoutMs / 2);
  node.sync([1]);
  node.elapse(maxElectionTimeoutMs / 2);
  node.core.setSupportedVersion(1, 2);
  node.elapse(heartbeatMs);
  expect(getVersionEntries(node)).toEqual([]);
  node.sync();
  node.elapse(heartbeatMs);
  expect(getVersionEntries(node)).toHaveLength(1);
});

test("the version is capped by the oldest binary, using each member's latest report", () => {
  const node = leader({ knownVersion: 4 });
  node.core.setSupportedVersion(1, 2);
  node.core.setSupportedVersion(2, 3);
  node.core.setSupportedVersion(1, 1);
  node.elapse(heartbeatMs);
  expect(getVersionEntries(node)).toEqual([]);
  node.core.setSupportedVersion(1, 4);
  node.elapse(heartbeatMs);
  expect(node.core.requireVersion(4)).toContain("runs an older release");
  expect(node.core.requireVersion(3)).toBeNull();
  node.elapse(heartbeatMs);
  expect(getVersionEntries(node).map(parseClusterVersion)).toMatchObject([
    { version: 2 },
    { version: 3 },
  ]);
});

/** Creates a node that supports version 3, in a cluster at version 2 whose other members have reported `versions`. */
function upgradedNode(versions = [3, 3], knownVersion = 3): TestNode {
  const node = newNode({ knownVersion, entries: [versionEntry(1, 1, second)] });
  for (const [at, version] of versions.entries()) node.core.setSupportedVersion(at + 1, version);
  return node;
}

describe("requireVersion", () => {
  test("is the only way past version 2, and logs one entry however often it is called", () => {
    const node = upgradedNode().electAndSync();
    node.elapse(heartbeatMs);
    node.sync();
    expect(getNewest(node)).toBe(2);
    expect([node.core.requireVersion(3), node.core.requireVersion(3)]).toEqual([null, null]);
    expect(node.core.clusterVersion).toBe(2);
    node.sync();
    expect(node.core.clusterVersion).toBe(3);
    expect(node.core.requireVersion(2)).toBeNull();
    expect(getVersionEntries(node).map(parseClusterVersion)).toEqual([second, third]);
  });

  test.each([
    [0, [3, 3], 2],
    [2, [3, 2], 3],
  ])("names node %i if it runs an older release", (id, versions, knownVersion) => {
    const node = upgradedNode(versions, knownVersion).electAndSync();
    expect(node.core.requireVersion(3)).toBe(`node ${id} runs an older release: upgrade it`);
    expect(getNewest(node)).toBe(2);
  });

  test("names a member that is down, and does not raise the version when it returns", () => {
    const node = upgradedNode().electAndSync();
    for (let halves = 0; halves < 2; halves++) {
      node.elapse(maxElectionTimeoutMs / 2);
      node.sync([1]);
    }
    expect(node.core.requireVersion(3)).toMatch(/node 2 is unreachable.*RaiseVersion/);
    for (let beats = 0; beats < 2; beats++) {
      node.elapse(heartbeatMs);
      node.sync();
    }
    expect(getNewest(node)).toBe(2);
    expect(node.core.requireVersion(3)).toBeNull();
    expect(getNewest(node)).toBe(3);
  });

  test("names a member whose responses are all late, instead of waiting for it", () => {
    const node = upgradedNode().electAndSync();
    node.elapse(heartbeatMs);
    const late = node.appends().filter(({ to }) => to === 2);
    for (let halves = 0; halves < 3; halves++) {
      node.elapse(maxElectionTimeoutMs / 2);
      node.sync([1]);
    }
    for (const append of late) node.acknowledge(append);
    expect(node.core.requireVersion(3)).toMatch("node 2 is unreachable or too slow");
  });

  test("waits until a new leader has heard from every member", () => {
    const node = upgradedNode().elect();
    node.sync([1]);
    expect(node.core.requireVersion(3)).toBeNull();
    expect(getNewest(node)).toBe(2);
  });

  test("waits during a leadership transfer", () => {
    const node = upgradedNode().electAndSync();
    node.propose("a");
    expect(node.core.transferLeadership(1)).toBe(true);
    expect(node.core.requireVersion(3)).toBeNull();
    expect(getNewest(node)).toBe(2);
  });

  test("reports that the leader's disk is nearly full", () => {
    const node = upgradedNode().electAndSync();
    node.core.setDiskIsLow(true);
    expect(node.core.requireVersion(3)).toMatch("the disk of node 0 is nearly full");
    expect(getNewest(node)).toBe(2);
  });

  test("does nothing on a follower", () => {
    const node = upgradedNode();
    expect(node.core.requireVersion(3)).toBeNull();
    expect(getNewest(node)).toBe(2);
  });
});

test("a version takes effect only when its entry is committed", () => {
  const node = leader();
  for (const member of [1, 2]) node.core.setSupportedVersion(member, 2);
  node.elapse(heartbeatMs);
  const sent = node.appends();
  expect(node.core.clusterVersion).toBe(1);
  for (const append of sent) node.acknowledge(append);
  expect(node.core.clusterVersion).toBe(2);
});

test("a single node raises the version immediately", () => {
  const node = newNode({ clusterSize: 1 }).elect();
  node.elapse(heartbeatMs);
  node.settle();
  expect(node.core.clusterVersion).toBe(2);
});

test("later upgrades preserve the cluster id", () => {
  const entries = [versionEntry(1, 1, second)];
  const node = new TestNode({ knownVersion: 3, clusterSize: 1, entries }).elect();
  node.core.requireVersion(3);
  node.elapse(heartbeatMs);
  expect(getVersionEntries(node).map(parseClusterVersion)).toEqual([second, third]);
});

test("a migrating leader logs the cluster ID that it has adopted", () => {
  const node = leader();
  node.core.bootstrap({ ...Configuration.of([0, 1, 2]).record, clusterId: "07".repeat(16) });
  for (const id of [1, 2]) node.core.setSupportedVersion(id, 2);
  expect(node.core.raiseClusterVersion()).toBeNull();
  expect(getVersionEntries(node).map(parseClusterVersion)).toEqual([second]);
});

test("with C++ nodes the version stays 1, regardless of member support or operator requests", () => {
  const node = leader({ entries: [], peerPolicy: new CppPolicy() });
  for (const member of [1, 2]) node.core.setSupportedVersion(member, 2);
  node.elapse(heartbeatMs);
  expect(getVersionEntries(node)).toEqual([]);
  expect(node.core.raiseClusterVersion()).toMatch("C++ nodes");
});

test("a version upgrade is deferred during a leadership transfer", () => {
  const node = leader();
  node.propose("a");
  expect(node.core.transferLeadership(1)).toBe(true);
  for (const member of [1, 2]) node.core.setSupportedVersion(member, 2);
  node.elapse(heartbeatMs);
  expect(getVersionEntries(node)).toEqual([]);
  for (let halves = 0; halves < 2; halves++) {
    node.sync([2]);
    node.elapse(maxElectionTimeoutMs / 2);
  }
  node.sync();
  node.elapse(heartbeatMs);
  expect(getVersionEntries(node)).toHaveLength(1);
});

test("an operator can force an upgrade past an unreachable member, but not an outdated one", () => {
  const node = leader();
  expect(newNode().core.raiseClusterVersion()).toMatch("is not the leader");
  node.core.setSupportedVersion(1, 2);
  expect(node.core.raiseClusterVersion()).toMatch("node 2 may be running");
  for (let halves = 1; halves < 8; halves++) {
    node.elapse(maxElectionTimeoutMs / 2);
    node.sync([1]);
  }
  expect(node.core.raiseClusterVersion()).toMatch("node 2 may be running");
  node.elapse(maxElectionTimeoutMs / 2);
  expect(getVersionEntries(node)).toEqual([]);
  expect(node.core.raiseClusterVersion()).toBeNull();
  expect(getVersionEntries(node)).toHaveLength(1);
  expect(node.core.raiseClusterVersion()).toBeNull();
  expect(getVersionEntries(node)).toHaveLength(1);
});

test("a follower with an outdated binary receives heartbeats but no entries", () => {
  const entries = [versionEntry(1, 1, second)];
  const node = newNode({ entries }).elect();
  node.core.setSupportedVersion(1, 2);
  node.elapse(heartbeatMs);
  const lengths = (to: number): number[] =>
    node
      .appends()
      .filter((append) => append.to === to)
      .map(({ request }) => request.entries.length);
  expect(lengths(2)).toEqual([0]);
  node.core.setSupportedVersion(2, 2);
  expect(lengths(2)).toEqual([1]);
});

test("an upgrade is rolled back if a later leader overwrites its entry", () => {
  const node = newNode({ entries: [] });
  node.append(requestWith(versionEntry(1, 1, second)));
  expect(node.core.log.versions.newest).toEqual(second);
  expect(node.core.clusterVersion).toBe(1);
  node.append(appendEntries({ term: 2, from: 2, terms: [2], commit: 1 }));
  expect(node.core.log.versions.newest).toEqual(firstVersion);
  expect(node.core.clusterVersion).toBe(1);
});

test("the version survives a restart from the log, and from a snapshot without the entry", () => {
  const entries = [versionEntry(1, 1, second), ...createLog([1, 1], 2)];
  const fromLog = newNode({ entries });
  expect(fromLog.core.clusterVersion).toBe(1);
  fromLog.append(appendEntries({ term: 1, after: [3, 1], commit: 3 }));
  expect(fromLog.core.clusterVersion).toBe(2);

  const snapshot = fromLog.core.log.metaAt(3)!;
  expect(snapshot).toEqual({ index: 3, term: 1, clusterVersion: second });
  fromLog.core.compact(3);
  expect(fromLog.core.clusterVersion).toBe(2);
  expect(newNode({ snapshot }).core.clusterVersion).toBe(2);
});

test("a snapshot includes only the upgrades up to its last index", () => {
  const entries = [...createLog([1]), versionEntry(2, 1, second)];
  const { log } = newNode({ entries }).core;
  expect(log.metaAt(1)).toEqual({ index: 1, term: 1 });
  expect(log.metaAt(2)).toEqual({ index: 2, term: 1, clusterVersion: second });
  expect(log.metaAt(3)).toBeNull();
});

test("an installed snapshot sets the version", () => {
  const node = newNode();
  node.core.snapshotReceived(1, 1, { index: 5, term: 1, clusterVersion: second });
  expect(node.core.clusterVersion).toBe(2);
});

test("a binary that does not support the cluster version fails to start", () => {
  const entry = versionEntry(1, 1, third);
  const snapshot = { index: 5, term: 1, clusterVersion: third };
  const text = "the cluster version is 3, but this binary supports only up to 2: upgrade this node";
  expect(() => newNode({ entries: [entry] })).toThrow(text);
  expect(() => newNode({ snapshot })).toThrow(text);
  expect(() => newNode({ entries: [] }).append(requestWith(entry))).toThrow(text);
  expect(() => newNode().core.snapshotReceived(1, 1, snapshot)).toThrow(text);
  expect(() => newNode({ entries: [] }).append(requestWith({ ...entry, type: 9 }))).toThrow(
    UnknownVersionError,
  );
});
