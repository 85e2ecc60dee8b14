import { beforeEach, describe, expect, test } from "vitest";
import { ClusterVersions, EntryType, versionEntry } from "../../raft/core/clusterVersions.js";
import {
  Configuration,
  decodeMembers,
  encodeMembers,
  firstMembers,
  type LogEntry,
  type HardState,
  type Reply,
  type RaftRole,
  type SnapshotMeta,
  type Members,
} from "../../raft/core/index.js";
import { LoggedValue } from "../../raft/core/loggedValue.js";
import { appendEntries, requestVote, success } from "../raft/core/harness.js";
import { DurableState } from "./durableState.js";
import { Invariants, InvariantViolation, type CoreView, type NodeView } from "./invariants.js";

/* Violates each invariant in turn to verify that the checker detects it. */

class FakeLog {
  readonly tailIndex = 1;
  entries: LogEntry[] = [];
  firstIndex = 1;
  commitIndex = 0;
  readonly versions = new ClusterVersions({ index: 0, term: 0 }, 3);
  readonly configurations = new LoggedValue(0, Configuration.of([0, 1, 2]));

  /** Adopts a membership entry as soon as it is appended, as the core does. */
  follow(entries: readonly LogEntry[]): void {
    this.configurations.truncate(entries[0]!.index);
    for (const { index, type, command } of entries) {
      if (type !== EntryType.members) continue;
      this.configurations.set(index, new Configuration({ ...decodeMembers(command), index }));
    }
  }

  get lastIndex(): number {
    return this.firstIndex + this.entries.length - 1;
  }

  term(index: number): number {
    return index === 0 ? 0 : (this.entries[index - this.firstIndex]?.term ?? -1);
  }

  entry(index: number): LogEntry {
    return this.entries[index - this.firstIndex]!;
  }
}

class FakeNode implements NodeView {
  readonly id: number;
  durable: DurableState;
  readonly #invariants: Invariants;
  readonly log = new FakeLog();
  term = 0;
  role: RaftRole = "follower";
  knownVersion = 1;
  core: CoreView | null = this;

  constructor(id: number, invariants: Invariants) {
    this.id = id;
    this.#invariants = invariants;
    this.durable = new DurableState(id, invariants);
  }

  /** Sets the term and vote, in memory and on disk. */
  vote(term: number, votedFor: number): void {
    this.term = term;
    this.write({ term, votedFor });
  }

  write(hardState: HardState): void {
    this.durable.apply({ hardState });
  }

  /** Restarts the node with an empty disk. */
  wipe(): void {
    this.#invariants.wiped(this);
    this.durable = new DurableState(this.id, this.#invariants);
    this.log.entries = [];
    this.log.commitIndex = 0;
    this.core = { term: this.term, role: "follower", log: this.log };
  }

  /** Appends entries in memory only. */
  hear(...entries: LogEntry[]): void {
    const first = entries[0]!.index;
    this.log.entries.length = first - this.log.firstIndex;
    this.log.entries.push(...entries);
    this.log.follow(entries);
  }

  /** Appends entries in memory and on disk. */
  append(...entries: LogEntry[]): void {
    this.hear(...entries);
    this.durable.apply({ entries });
  }

  becomeLeader(term: number): void {
    this.vote(term, this.id);
    this.role = "leader";
  }
}

function entry(index: number, term: number, text = `${index}/${term}`): LogEntry {
  return { index, term, command: Buffer.from(text) };
}

let invariants: Invariants;
let nodes: FakeNode[];
let a: FakeNode;
let b: FakeNode;
let c: FakeNode;

function step(...stepped: FakeNode[]): void {
  for (const node of stepped) invariants.afterStep(node);
}

/** Runs `action` and returns the resulting violation. */
function violation(action: () => void): string {
  try {
    action();
  } catch (error) {
    if (error instanceof InvariantViolation) return error.message;
    throw error;
  }
  return "";
}

/** Makes node a the leader of term 1, with two committed entries replicated to node b. */
function commitTwo(): void {
  a.becomeLeader(1);
  b.vote(1, 0);
  for (const node of [a, b]) node.append(entry(1, 1), entry(2, 1));
  a.log.commitIndex = 2;
  step(a, b);
}

beforeEach(() => {
  invariants = new Invariants();
  nodes = [0, 1, 2].map((id) => new FakeNode(id, invariants));
  [a, b, c] = nodes as [FakeNode, FakeNode, FakeNode];
  invariants.watch(nodes);
});

test("a valid execution passes", () => {
  commitTwo();
  b.log.commitIndex = 2;
  step(b);
  invariants.applied(a, 1, 7);
  invariants.applied(b, 1, 7);
  invariants.writeAcknowledged(a, 2);
  invariants.readConfirmed(0, 2, 2);
  c.vote(1, 0);
  c.append(entry(1, 1), entry(2, 1));
  step(c);
  a.core = null;
  step(a);
  invariants.checkAll();
  expect(invariants.commitIndex).toBe(2);
});

describe("Election Safety", () => {
  test("two leaders in one term", () => {
    a.becomeLeader(1);
    step(a);
    b.becomeLeader(1);
    expect(violation(() => step(b))).toMatch(
      /Election Safety: nodes 0 and 1 are both leader in term 1/,
    );
  });

  test("a leader whose own vote is not persisted", () => {
    a.term = 1;
    a.role = "leader";
    expect(violation(() => step(a))).toMatch(/without having persisted its own vote/);
  });

  test("a node that becomes leader twice in one term, across a restart", () => {
    a.becomeLeader(1);
    step(a);
    a.core = null;
    step(a);
    a.core = a;
    expect(violation(() => step(a))).toMatch(/became leader twice in term 1/);
  });
});

describe("Leader Append-Only", () => {
  test("a leader truncates its log", () => {
    a.becomeLeader(1);
    a.append(entry(1, 1), entry(2, 1));
    step(a);
    a.log.entries.pop();
    expect(violation(() => step(a))).toMatch(/Leader Append-Only: leader 0 of term 1 truncated/);
  });

  test("a leader rewrites an entry", () => {
    a.becomeLeader(2);
    a.append(entry(1, 1));
    step(a);
    a.hear(entry(1, 2));
    expect(violation(() => step(a))).toMatch(
      /Leader Append-Only: leader 0 of term 2 overwrote entry 1/,
    );
  });
});

describe("Log Matching", () => {
  test("different commands with the same index and term", () => {
    a.append(entry(1, 1, "x"));
    b.append(entry(1, 1, "y"));
    expect(violation(() => step(a, b))).toMatch(/Log Matching/);
  });

  test("the same entry with different predecessors", () => {
    a.append(entry(1, 1), entry(2, 3));
    b.append(entry(1, 2), entry(2, 3));
    expect(violation(() => step(a, b))).toMatch(/Log Matching/);
  });

  test("an entry modified in the middle of the log", () => {
    a.append(entry(1, 1), entry(2, 1));
    step(a);
    a.log.entries[0] = entry(1, 1, "changed");
    step(a);
    expect(violation(() => invariants.checkAll())).toMatch(/Log Matching/);
  });
});

describe("Leader Completeness", () => {
  test("a new leader that lacks a committed entry", () => {
    commitTwo();
    c.becomeLeader(2);
    c.append(entry(1, 1));
    expect(violation(() => step(c))).toMatch(
      /Leader Completeness: leader 2 of term 2 lacks committed entry 2/,
    );
  });

  test("committing an entry that a leader of a newer term lacks", () => {
    c.becomeLeader(2);
    step(c);
    expect(violation(commitTwo)).toMatch(/Leader Completeness: leader 2 of term 2 lacks/);
  });
});

describe("State Machine Safety", () => {
  test("different entries committed at the same index", () => {
    commitTwo();
    c.append(entry(1, 1), entry(2, 2));
    c.log.commitIndex = 2;
    expect(violation(() => step(c))).toMatch(
      /State Machine Safety: node 2 committed entry 2 of term 2/,
    );
  });

  test("different states at the same index", () => {
    commitTwo();
    b.log.commitIndex = 2;
    step(b);
    invariants.applied(a, 2, 7);
    expect(violation(() => invariants.stateIs(1, 2, 8))).toMatch(
      /State Machine Safety: node 1 has diverged at index 2/,
    );
    expect(
      violation(() => {
        b.core = null;
        step(b);
        b.core = b;
        step(b);
        invariants.applied(b, 2, 8);
      }),
    ).toMatch(/State Machine Safety: node 1 has diverged at index 2/);
  });

  test("an applied index that decreases or exceeds the commit index", () => {
    commitTwo();
    invariants.applied(a, 2, 7);
    expect(violation(() => invariants.applied(a, 1, 7))).toMatch(
      /applied index of node 0 went from 2 to 1/,
    );
    expect(violation(() => invariants.applied(a, 3, 7))).toMatch(
      /applied index of node 0 went from 2 to 3/,
    );
  });

  test("allows applying a persisted snapshot that the log does not reflect yet", () => {
    commitTwo();
    expect(violation(() => invariants.applied(c, 2, 7))).toMatch(/went from 0 to 2/);
    c.durable.writeSnapshot({ meta: { index: 2, term: 1 }, hash: 7 });
    invariants.applied(c, 2, 7);
    expect(violation(() => invariants.applied(c, 3, 7))).toMatch(/went from 2 to 3/);
  });

  test("a snapshot of uncommitted entries", () => {
    const image = { meta: { index: 1, term: 1 }, hash: 0 };
    expect(violation(() => invariants.snapshotWritten(0, image))).toMatch(/not committed/);
  });
});

describe("terms and votes never regress", () => {
  test("a term in memory", () => {
    a.term = 2;
    step(a);
    a.term = 1;
    expect(violation(() => step(a))).toMatch(/term of node 0 decreased from 2 to 1/);
  });

  test("a term lower than the persisted one after a restart", () => {
    a.vote(3, -1);
    a.term = 2;
    expect(violation(() => step(a))).toMatch(/persisted term: 3/);
  });

  test("a term and a vote on disk", () => {
    a.write({ term: 2, votedFor: 1 });
    expect(violation(() => a.write({ term: 1, votedFor: -1 }))).toMatch(
      /hard state of node 0 went from term 2, vote 1/,
    );
    expect(violation(() => a.write({ term: 2, votedFor: 2 }))).toMatch(/to term 2, vote 2/);
    expect(violation(() => a.write({ term: 2, votedFor: -1 }))).toMatch(/to term 2, vote -1/);
  });

  test("a stale-term request that changes state", () => {
    expect(violation(() => invariants.staleRequestServed(a, "x", "y"))).toMatch(
      /a stale-term request changed/,
    );
  });
});

describe("state is persisted before it is sent", () => {
  const request = requestVote(2, 0);
  const granted = { type: "RequestVoteReply", term: 2, voteGranted: true, voteState: 3 } as const;
  const append = appendEntries({ term: 1, from: 0, terms: [1] });

  test("a candidate's term", () => {
    expect(violation(() => invariants.requestLeaves(a, request))).toMatch(
      /sends RequestVote of term 2 \(persisted term: 0\)/,
    );
  });

  test("a candidate's vote for itself", () => {
    a.vote(2, 1);
    expect(violation(() => invariants.requestLeaves(a, request))).toMatch(
      /node 0 votes for 0 in term 2/,
    );
  });

  test("a vote for another node", () => {
    b.vote(2, -1);
    expect(violation(() => invariants.replyLeaves(b, request, granted))).toMatch(
      /node 1 votes for 0 in term 2/,
    );
  });

  test("a second vote in one term", () => {
    b.vote(2, 0);
    invariants.replyLeaves(b, request, granted);
    b.write({ term: 3, votedFor: -1 });
    expect(violation(() => invariants.replyLeaves(b, { ...request, from: 2 }, granted))).toMatch(
      /node 1 votes for 0 and 2 in term 2/,
    );
  });

  test("a reply's term", () => {
    expect(
      violation(() => invariants.replyLeaves(b, request, { ...granted, voteGranted: false })),
    ).toMatch(/node 1 replies with term 2 \(persisted term: 0\)/);
  });

  test("an acknowledgement of an entry", () => {
    b.vote(1, 0);
    b.hear(entry(1, 1));
    const reply = { type: "AppendEntriesReply", term: 1, success: true } as const;
    expect(
      violation(() => invariants.replyLeaves(b, append, { ...reply, updateNextIndex: 2 })),
    ).toMatch(/node 1 acknowledges entry 1 of term 1, which it never persisted/);
  });
});

describe("a leader's lease (thesis §6.4.1)", () => {
  const beat = appendEntries({ term: 1, from: 2 });
  const heard = success(1);
  const candidate = requestVote(2, 0);
  const granted: Reply = { type: "RequestVoteReply", term: 2, voteGranted: true, voteState: 3 };

  test("a node votes for a candidate within an election timeout of acknowledging the leader", () => {
    invariants.leaseIsUpheld(b, beat, heard, 1_000, 300);
    expect(violation(() => invariants.leaseIsUpheld(b, candidate, granted, 1_299, 300))).toMatch(
      /node 1 votes for 0 in term 2 299.000 ms after acknowledging a leader/,
    );
    invariants.leaseIsUpheld(b, candidate, granted, 1_300, 300);
    invariants.leaseIsUpheld(b, { ...candidate, leadershipTransfer: true }, granted, 1_001, 300);
  });

  test("rejecting a stale leader does not extend a lease", () => {
    invariants.leaseIsUpheld(b, beat, { ...heard, term: 2, success: false }, 1_000, 300);
    const votes = (): void => invariants.leaseIsUpheld(b, candidate, granted, 1_001, 300);
    expect(votes).not.toThrow();
  });

  test("a lease read while a newer term has a leader", () => {
    a.becomeLeader(1);
    invariants.afterStep(a);
    invariants.leaseIsHeld(a, 1);
    b.becomeLeader(2);
    invariants.afterStep(b);
    expect(violation(() => invariants.leaseIsHeld(a, 1))).toMatch(
      /node 0 serves a lease read in term 1, but node 1 is leader in term 2/,
    );
  });
});

describe("committed entries are durable on a majority", () => {
  test("an entry committed with only one durable copy", () => {
    a.becomeLeader(1);
    a.append(entry(1, 1));
    b.hear(entry(1, 1));
    a.log.commitIndex = 1;
    expect(violation(() => step(a))).toMatch(
      /1 of term 1 is committed, but durable only on nodes \[0\] of 3/,
    );
  });

  test("a commit index that decreases", () => {
    commitTwo();
    a.log.commitIndex = 1;
    expect(violation(() => step(a))).toMatch(/commit index of node 0 went from 2 to 1/);
  });

  test("a commit index beyond the log", () => {
    a.log.commitIndex = 1;
    expect(violation(() => step(a))).toMatch(/commit index of node 0 went from 0 to 1/);
  });

  test("truncating a committed entry on disk", () => {
    commitTwo();
    expect(violation(() => b.durable.apply({ entries: [entry(2, 2)] }))).toMatch(
      /2 of term 1 is committed, but durable only on nodes \[0\]/,
    );
  });
});

describe("nothing that was acknowledged is lost", () => {
  test("an entry lost across a restart", () => {
    commitTwo();
    const found = new DurableState(1, invariants);
    found.apply({ entries: [entry(1, 1)] });
    expect(violation(() => invariants.recovered(b.durable, found))).toMatch(
      /node 1 lost entry 2 of term 1 from its disk/,
    );
    invariants.recovered(b.durable, found, 2);
  });

  test("a snapshot lost across a restart", () => {
    commitTwo();
    b.durable.writeSnapshot({ meta: { index: 2, term: 1 }, hash: -1 });
    b.durable.apply({ compactThrough: 2 });
    const found = new DurableState(1, invariants);
    found.apply({ entries: [entry(1, 1), entry(2, 1)] });
    expect(violation(() => invariants.recovered(b.durable, found))).toMatch(
      /node 1 lost its snapshot at index 2/,
    );
  });

  test("a write acknowledged before it is committed", () => {
    commitTwo();
    expect(violation(() => invariants.writeAcknowledged(a, 3))).toMatch(
      /acknowledges a write at index 3, but the commit index is 2/,
    );
  });

  test("a committed command that differs from the one accepted at its index", () => {
    invariants.proposalAccepted(1, 1, Buffer.from("mine"));
    expect(violation(commitTwo)).toMatch(/differs from the proposed command/);
  });
});

describe("a node that lost its disk", () => {
  test("may vote after recovering its lost entries", () => {
    commitTwo();
    invariants.replyLeaves(b, request, granted);
    b.wipe();
    invariants.writeAcknowledged(a, 2);
    b.write({ term: 1, votedFor: -1, joining: true });
    step(b);
    b.append(entry(1, 1), entry(2, 1));
    b.write({ term: 1, votedFor: 0 });
    invariants.replyLeaves(b, request, granted);
    step(b);
    expect(() => invariants.checkAll()).not.toThrow();
  });

  test("votes before recovering its lost entries", () => {
    commitTwo();
    b.wipe();
    b.append(entry(1, 1));
    expect(violation(() => step(b))).toMatch(
      /2 of term 1 is committed, but durable only on nodes \[0\]/,
    );
  });

  test("votes for a second candidate in the same term", () => {
    commitTwo();
    invariants.replyLeaves(b, request, granted);
    b.wipe();
    b.write({ term: 1, votedFor: 2 });
    expect(violation(() => invariants.replyLeaves(b, { ...request, from: 2 }, granted))).toMatch(
      /node 1 votes for 0 and 2 in term 1/,
    );
  });

  test("votes while joining", () => {
    b.write({ term: 1, votedFor: 0, joining: true });
    expect(violation(() => invariants.replyLeaves(b, request, granted))).toMatch(
      /node 1 votes for 0 in term 1 while joining/,
    );
  });

  test("counts toward a quorum while joining", () => {
    a.becomeLeader(1);
    b.write({ term: 1, votedFor: -1, joining: true });
    for (const node of [a, b]) node.append(entry(1, 1));
    a.log.commitIndex = 1;
    expect(violation(() => step(a))).toMatch(
      /1 of term 1 is committed, but durable only on nodes \[0\]/,
    );
  });

  const request = requestVote(1, 0);
  const granted: Reply = { type: "RequestVoteReply", term: 1, voteGranted: true, voteState: 0 };
});

test("a read that misses an entry committed before it arrived", () => {
  expect(violation(() => invariants.readConfirmed(0, 1, 2))).toMatch(
    /confirms a read at index 1, but the commit index was already 2/,
  );
});

function raise(version = 2): void {
  const raising = versionEntry(2, 1, { version, id: new Uint8Array(16).fill(7) });
  a.becomeLeader(1);
  for (const node of [a, b]) {
    node.append({ index: 1, term: 1, command: new Uint8Array() });
    node.append(raising);
    node.log.versions.add(raising);
  }
  step(a, b);
}

describe("the cluster version", () => {
  test("is raised beyond what a node supports", () => {
    a.knownVersion = b.knownVersion = 2;
    expect(violation(raise)).toMatch(/the version was raised to 2, but node 2 supports only 1/);
    invariants.versions.isForced = true;
    expect(violation(raise)).toBe("");
  });

  test("is raised past 2 unasked", () => {
    for (const node of nodes) node.knownVersion = 3;
    expect(violation(() => raise(3))).toMatch(/the version was raised to 3, but nobody asked/);
  });

  test("differs between two nodes", () => {
    for (const node of nodes) node.knownVersion = 2;
    raise();
    for (const node of [a, b]) node.log.commitIndex = 2;
    expect(violation(() => step(a))).toBe("");
    b.log.versions.truncate(2);
    expect(violation(() => step(b))).toMatch(/node 1 has version 1 at index 2, expected 2/);
  });
});

function createMembers(voters: readonly number[], oldVoters: readonly number[] = []): Members {
  return { ...firstMembers(voters.map((id) => ({ id, addresses: [] }))), oldVoters, nextId: 3 };
}

function members(index: number, record: Members): LogEntry {
  return { ...entry(index, 1), type: EntryType.members, command: encodeMembers(record) };
}

/** Appends this membership record to the log of node a. */
function logs(record: Members): string {
  return violation(() => {
    a.append(members(a.log.lastIndex + 1, record));
    step(a);
  });
}

describe("membership", () => {
  const first = createMembers([0, 1, 2]);

  /** Replicates the initial record to all nodes and commits it on node a. */
  function begin(): void {
    a.becomeLeader(1);
    for (const node of nodes) node.append(members(1, first));
    a.log.commitIndex = 1;
    step(...nodes);
  }

  test("a valid two-step change", () => {
    begin();
    expect(logs(createMembers([0, 1], [0, 1, 2]))).toBe("");
    b.append(a.log.entry(2));
    a.log.commitIndex = 2;
    step(a, b);
    expect(logs(createMembers([0, 1]))).toBe("");
    expect(invariants.members.committed.oldVoters).toEqual([0, 1, 2]);
  });

  test("a change while the previous one is uncommitted", () => {
    begin();
    expect(logs(createMembers([0, 1], [0, 1, 2]))).toBe("");
    expect(logs(createMembers([0, 1]))).toMatch(
      /changes the configuration at index 3 before entry 2 is committed/,
    );
  });

  test("a change without overlapping majorities", () => {
    begin();
    expect(logs(createMembers([0, 1]))).toMatch(
      /the configurations at indexes 1 and 2 have no overlapping majorities/,
    );
  });

  test("a reused member ID", () => {
    begin();
    const removed = { ...createMembers([0, 1, 2]), nextId: 5 };
    expect(logs(removed)).toBe("");
    a.log.commitIndex = 2;
    b.append(a.log.entry(2));
    step(a);
    const again: Members = {
      ...removed,
      members: [...removed.members, { id: 4, role: "learner", addresses: [] }],
    };
    expect(logs(again)).toMatch(/member ID 4 is reused at index 3/);
  });

  test("a new member ID that does not advance nextId", () => {
    begin();
    expect(logs({ ...first, nextId: 2 })).toMatch(/nextId 2 at index 2 is already in use/);
  });

  test("a configuration that differs from the latest record in the log", () => {
    begin();
    expect(logs({ ...first, nextId: 7 })).toBe("");
    b.append(a.log.entry(2));
    b.log.configurations.truncate(2);
    expect(violation(() => step(b))).toMatch(
      /node 1 uses the configuration from index 1, expected 2/,
    );
  });

  test("a leader that is not a voter", () => {
    begin();
    expect(logs(createMembers([1, 2], [0, 1, 2]))).toBe("");
    for (const node of [b, c]) node.append(a.log.entry(2));
    a.log.commitIndex = 2;
    expect(violation(() => step(a))).toBe("");
    expect(logs(createMembers([1, 2]))).toMatch(/node 0 is leader but not a voter/);
  });

  test("a joint commit with only a majority of the new voters", () => {
    begin();
    expect(logs(createMembers([0], [0, 1, 2]))).toBe("");
    a.log.commitIndex = 2;
    expect(violation(() => step(a))).toMatch(
      /node 0 commits without a majority of both the old and the new/,
    );
  });

  test("a joint commit with only a majority of the old voters", () => {
    begin();
    expect(logs({ ...createMembers([0, 1, 2, 3, 4], [0, 1, 2]), nextId: 5 })).toBe("");
    b.append(a.log.entry(2));
    a.log.commitIndex = 2;
    expect(violation(() => step(a))).toMatch(
      /2 of term 1 is committed, but durable only on nodes \[0 1\] of 5/,
    );
  });

  test("a snapshot with a missing or wrong configuration", () => {
    begin();
    const meta = { index: 1, term: 1 };
    const write = (snapshot: SnapshotMeta): string =>
      violation(() => a.durable.writeSnapshot({ meta: snapshot, hash: -1 }));
    expect(write(meta)).toMatch(
      /the snapshot at index 1 has the configuration from index undefined, expected 1/,
    );
    a.durable.snapshot = null;
    expect(write({ ...meta, members: { ...first, index: 1 } })).toBe("");
  });
});
