import type {
  AppendEntries,
  LogEntry,
  HardState,
  InstallSnapshot,
  RaftCore,
  Reply,
  RequestVote,
  TimeoutNow,
} from "../../raft/core/index.js";
import type { DiskObserver, DurableState, SnapshotImage } from "./durableState.js";
import { MemberRules } from "./memberRules.js";
import { VersionRules } from "./versionRules.js";

/** Thrown when a Raft invariant is violated. `SimCluster` adds the seed and recent events to the message. */
export class InvariantViolation extends Error {
  override readonly name = "InvariantViolation";
}

/** The in-memory node state that the invariants check. */
export interface CoreView extends Pick<RaftCore, "term" | "role"> {
  readonly log: Pick<
    RaftCore["log"],
    | "firstIndex"
    | "tailIndex"
    | "lastIndex"
    | "commitIndex"
    | "term"
    | "entry"
    | "versions"
    | "configurations"
  >;
}

export interface NodeView {
  readonly id: number;
  /** Null while the node is down; a new object after each start. */
  readonly core: CoreView | null;
  readonly durable: DurableState;
  /** Highest cluster version that the node's binary supports. */
  readonly knownVersion: number;
}

/** Number of steps between full log checks. All other steps are checked incrementally. */
const stepsPerFullCheck = 20_000;

type Request = AppendEntries | RequestVote | InstallSnapshot | TimeoutNow;

interface Registered {
  readonly entry: LogEntry;
  /** Term of the preceding entry. */
  readonly prevTerm: number;
}

interface Committed {
  readonly entry: LogEntry;
  /** The term in which the entry was first observed as committed. */
  readonly inTerm: number;
}

/** The checker's copy of a node's state, as of the node's last step. */
interface Shadow {
  core: NodeView["core"];
  log: (LogEntry | undefined)[];
  commitIndex: number;
  term: number;
  leaderTerm: number;
  appliedIndex: number;
  hardState: HardState;
  /** Disk contents at the time of the wipe; null once the node can vote again. */
  wipedState: DurableState | null;
  /** For each log index, the terms of all entries that the node has ever persisted there. */
  everDurable: number[][];
  votes: Map<number, number>;
  /** Time of the last accepted leader contact, on the node's own clock. */
  leaderHeardAt: number;
}

/**
 * Checks Raft's safety invariants (Figure 3, §5 and §6 of the paper). Call `afterStep` after each step of a node, and
 * the other methods on the corresponding events.
 */
export class Invariants implements DiskObserver {
  readonly versions = new VersionRules();
  readonly members = new MemberRules();
  #nodes: readonly NodeView[] = [];
  readonly #shadows: Shadow[] = [];
  #steps = 0;
  readonly #leaders = new Map<number, number>();
  /** All entries observed at each log index, one per term. */
  readonly #registry: Registered[][] = [];
  readonly #committed: Committed[] = [];
  readonly #hashes: number[] = [];
  /** Commands accepted by leaders, keyed by index and term. */
  readonly #accepted: Map<number, Uint8Array>[] = [];

  /** @param nodes the initial voters. More nodes may be added to the array later. */
  watch(nodes: readonly NodeView[]): void {
    this.#nodes = nodes;
    this.members.begin(nodes.map(({ id }) => id));
  }

  /** The highest commit index that any node has ever had. */
  get commitIndex(): number {
    return Math.max(0, this.#committed.length - 1);
  }

  committedEntry(index: number): LogEntry | undefined {
    return this.#committed[index]?.entry;
  }

  /** Call this after every step of `node`, and after each crash and start. */
  afterStep(node: NodeView): void {
    const shadow = this.#shadow(node.id);
    const { core } = node;
    if (core !== shadow.core) this.#restarted(shadow, node);
    if (core === null) return;
    if (++this.#steps % stepsPerFullCheck === 0) this.checkAll();
    this.#checkTermMonotonic(shadow, node, core.term);
    this.#checkRejoinedVoter(shadow, node);
    this.#checkLogMatching(shadow, node);
    this.#checkCommitIndex(shadow, node);
    throwIfViolation(this.members.differs(node));
    if (core.role === "leader") this.#checkNewLeader(shadow, node);
    shadow.leaderTerm = core.role === "leader" ? core.term : 0;
  }

  // --- logs

  /**
   * Checks Log Matching: entries with the same index and term must have the same command and the same previous term,
   * which by induction implies identical prefixes. Also checks Leader Append-Only.
   */
  #checkLogMatching(shadow: Shadow, node: NodeView): void {
    const { log, term, role } = node.core!;
    const isStillLeader = role === "leader" && shadow.leaderTerm === term;
    const last = log.lastIndex;
    check(!isStillLeader || last >= shadow.log.length - 1, () => [
      `Leader Append-Only: leader ${node.id} of term ${term} truncated its log to index ${last}`,
    ]);
    let index = last;
    for (; index >= Math.max(log.firstIndex, shadow.commitIndex + 1); index--) {
      const entry = getEntry(node, index);
      const before = shadow.log[index];
      // Logs change only at the tail; `checkAll` periodically verifies the rest.
      if (before !== undefined && isSameEntry(before, entry)) break;
      check(!isStillLeader || before === undefined, () => [
        `Leader Append-Only: leader ${node.id} of term ${term} overwrote entry ${index}`,
      ]);
    }
    // Process in log order, because a node may append several membership records between checks.
    while (++index <= last) {
      const entry = getEntry(node, index);
      this.#register(node, entry, log.term(index - 1));
      shadow.log[index] = entry;
    }
    if (shadow.log.length !== last + 1) shadow.log.length = last + 1;
  }

  #register(node: NodeView, entry: LogEntry, prevTerm: number): void {
    const known = (this.#registry[entry.index] ??= []);
    const same = known.find((other) => other.entry.term === entry.term);
    if (same === undefined) {
      known.push({ entry, prevTerm });
      if (entry.type === undefined) return;
      const { record } = node.core!.log.configurations.newest.value;
      const members = this.#nodes.filter(({ id }) => record.members.some((each) => each.id === id));
      throwIfViolation(this.versions.logged(entry, members) ?? this.members.logs(entry, node));
      return;
    }
    check(isSameEntry(same.entry, entry) && (prevTerm === -1 || same.prevTerm === prevTerm), () => [
      `Log Matching: node ${node.id} has a conflicting entry ${entry.index} of term ${entry.term},`,
      `with previous term ${prevTerm} (expected ${same.prevTerm})`,
    ]);
  }

  // --- terms, votes, leaders

  #checkTermMonotonic(shadow: Shadow, node: NodeView, term: number): void {
    check(term >= shadow.term && term >= node.durable.hardState.term, () => [
      `term of node ${node.id} decreased from ${shadow.term} to ${term}`,
      `(persisted term: ${node.durable.hardState.term})`,
    ]);
    shadow.term = term;
  }

  /** Checks Election Safety and Leader Completeness when a node becomes leader. */
  #checkNewLeader(shadow: Shadow, node: NodeView): void {
    const { term } = node.core!;
    if (shadow.leaderTerm === term) return;
    const other = this.#leaders.get(term) ?? node.id;
    check(other === node.id, () => [
      `Election Safety: nodes ${other} and ${node.id} are both leader in term ${term}`,
    ]);
    check(!this.#leaders.has(term), () => [`node ${node.id} became leader twice in term ${term}`]);
    this.#leaders.set(term, node.id);
    const { hardState } = node.durable;
    check(hardState.term === term && hardState.votedFor === node.id, () => [
      `node ${node.id} is leader in term ${term} without having persisted its own vote`,
    ]);
    for (let index = this.commitIndex; index > 0; index--) {
      if (this.#committed[index]!.inTerm < term) this.#checkLeaderHasEntry(node, index);
    }
  }

  #checkLeaderHasEntry(leader: NodeView, index: number): void {
    const { log, term } = leader.core!;
    const { entry } = this.#committed[index]!;
    check(index < log.firstIndex - 1 || log.term(index) === entry.term, () => [
      `Leader Completeness: leader ${leader.id} of term ${term} lacks committed entry ${index}`,
      `of term ${entry.term}`,
    ]);
  }

  // --- commitment

  #checkCommitIndex(shadow: Shadow, node: NodeView): void {
    const { log, term } = node.core!;
    check(log.commitIndex >= shadow.commitIndex && log.commitIndex <= log.lastIndex, () => [
      `commit index of node ${node.id} went from ${shadow.commitIndex} to ${log.commitIndex}`,
      `(last log index: ${log.lastIndex})`,
    ]);
    if (log.commitIndex === shadow.commitIndex) return;
    const from = Math.max(shadow.commitIndex + 1, log.firstIndex);
    this.#checkMatchesCommitted(node, from - 1);
    for (let index = from; index <= log.commitIndex; index++) {
      const entry = getEntry(node, index);
      const known = this.#committed[index];
      if (known === undefined) this.#newlyCommitted(node, entry, term);
      else this.#checkMatchesCommitted(node, index);
    }
    shadow.commitIndex = log.commitIndex;
    throwIfViolation(this.versions.differs(node));
  }

  #newlyCommitted(node: NodeView, entry: LogEntry, inTerm: number): void {
    const { index } = entry;
    check(index === Math.max(1, this.#committed.length), () => [
      `node ${node.id} committed entry ${index} out of order: the commit index is ${this.commitIndex}`,
    ]);
    this.#committed[index] = { entry, inTerm };
    if (entry.type !== undefined) {
      this.versions.committed(entry);
      this.members.nowCommitted(entry);
    }
    const promised = this.#accepted[index]?.get(entry.term);
    check(promised === undefined || isSameBytes(promised, entry.command), () => [
      `committed entry ${index} of term ${entry.term} differs from the proposed command`,
    ]);
    this.majorityHolds(index);
    if (node.core!.role === "leader")
      throwIfViolation(this.members.commits(node, index, this.#findHolders(index, entry.term)));
    for (const other of this.#nodes) {
      if (other.core?.role === "leader" && other.core.term > inTerm)
        this.#checkLeaderHasEntry(other, index);
    }
  }

  /** Checks that the node's entry at `index` matches the committed entry (State Machine Safety). */
  #checkMatchesCommitted(node: NodeView, index: number): void {
    if (index === 0) return;
    const { log } = node.core!;
    const known = this.#committed[index]?.entry;
    check(known !== undefined && log.term(index) === known.term, () => [
      `State Machine Safety: node ${node.id} committed entry ${index} of term ${log.term(index)},`,
      `expected term ${known?.term}`,
    ]);
  }

  /** Checks that a committed entry is durable on a majority. */
  majorityHolds(index: number): void {
    if (index === 0) return;
    const { term } = this.#committed[index]!.entry;
    const holders = this.#findHolders(index, term);
    check(this.members.isMajority(holders), () => [
      `entry ${index} of term ${term} is committed, but durable only on nodes`,
      `[${[...holders].join(" ")}] of ${this.members.committed.members.length}`,
    ]);
  }

  #findHolders(index: number, term: number): ReadonlySet<number> {
    const holders = this.#nodes.filter((node) => this.#countsTowardQuorum(node, index, term));
    return new Set(holders.map(({ id }) => id));
  }

  /**
   * Returns true if the node counts toward the entry's quorum. While a wiped node is rejoining, only its pre-wipe log
   * counts: it cannot vote, so it cannot help elect a leader that lacks those entries.
   */
  #countsTowardQuorum({ id, durable }: NodeView, index: number, term: number): boolean {
    const { wipedState } = this.#shadow(id);
    if (wipedState !== null) return wipedState.holds(index, term);
    return durable.hardState.joining !== true && durable.holds(index, term);
  }

  // --- disks

  /** Records the loss of the node's disk, including everything in `node.durable`. */
  wiped({ id, durable }: NodeView): void {
    const shadow = this.#shadow(id);
    if (durable.hardState.joining !== true) shadow.wipedState ??= durable;
    shadow.hardState = newHardState;
    shadow.everDurable = [];
    // After a wipe, the node may vote again in any term that has no leader yet, because its earlier vote can no longer
    // decide that election.
    for (const [term] of shadow.votes) if (!this.#leaders.has(term)) shadow.votes.delete(term);
    // Also discard votes cast for the wiped node, because it has lost its candidacy.
    for (const { votes } of this.#shadows.filter(Boolean)) {
      for (const [term, candidate] of votes)
        if (candidate === id && this.#leaders.get(term) !== id) votes.delete(term);
    }
  }

  /** When a wiped node regains its vote, checks that every committed entry is still durable on a majority. */
  #checkRejoinedVoter(shadow: Shadow, { durable }: NodeView): void {
    if (shadow.wipedState === null || durable.hardState.joining === true) return;
    shadow.wipedState = null;
    for (let index = 1; index <= this.commitIndex; index++) this.majorityHolds(index);
  }

  /** Checks that the persisted term never decreases, and that a vote never changes within a term. */
  hardStateWritten(node: number, state: HardState): void {
    const shadow = this.#shadow(node);
    const { term, votedFor } = shadow.hardState;
    const keepsVote = votedFor === -1 || votedFor === state.votedFor;
    check(state.term > term || (state.term === term && keepsVote), () => [
      `hard state of node ${node} went from term ${term}, vote ${votedFor}`,
      `to term ${state.term}, vote ${state.votedFor}`,
    ]);
    shadow.hardState = state;
  }

  entryWritten(node: number, { index, term }: LogEntry): void {
    const terms = (this.#shadow(node).everDurable[index] ??= []);
    if (!terms.includes(term)) terms.push(term);
  }

  /**
   * Checks that truncating a log on disk leaves every committed entry durable on a majority. Truncating a committed
   * entry is not a violation in itself, because the disk may lag behind the in-memory log.
   */
  logRewritten(from: number, last: number): void {
    for (let index = from; index <= Math.min(last, this.commitIndex); index++)
      this.majorityHolds(index);
  }

  snapshotWritten(node: number, { meta, hash }: SnapshotImage): void {
    check(this.#committed[meta.index]?.entry.term === meta.term, () => [
      `node ${node} has a snapshot at index ${meta.index}, term ${meta.term}, which is not committed`,
    ]);
    throwIfViolation(this.members.snapshotDiffers(meta));
    this.stateIs(node, meta.index, hash);
  }

  /** A stale-term request must not change the log, the role or any timer. */
  staleRequestServed(node: NodeView, before: string, after: string): void {
    check(before === after, () => [
      `a stale-term request changed node ${node.id} from ${before} to ${after}`,
    ]);
  }

  // --- outgoing messages

  /** Leaders and candidates must persist their term and vote before sending requests. */
  requestLeaves(node: NodeView, request: Request): void {
    const { hardState } = node.durable;
    const isPreVote = request.type === "RequestVote" && request.preVote;
    check(isPreVote || hardState.term >= request.term, () => [
      `node ${node.id} sends ${request.type} of term ${request.term} (persisted term: ${hardState.term})`,
    ]);
    if (request.type !== "RequestVote" || isPreVote) return;
    this.#checkVoteSent(node, request.term, node.id);
  }

  /** Term, vote and entries must be persisted before a reply that depends on them is sent (Figure 2). */
  replyLeaves(node: NodeView, request: Request, reply: Reply): void {
    const { hardState } = node.durable;
    check(hardState.term >= reply.term, () => [
      `node ${node.id} replies with term ${reply.term} (persisted term: ${hardState.term})`,
    ]);
    if (reply.type === "RequestVoteReply" && request.type === "RequestVote") {
      if (reply.voteGranted && !request.preVote)
        this.#checkVoteSent(node, request.term, request.from);
    }
    if (reply.type === "AppendEntriesReply" && request.type === "AppendEntries") {
      if (reply.success) this.#checkAckSent(node, request);
    }
  }

  /**
   * Thesis §6.4.1: after acknowledging a leader, a node must not vote for `electionTimeoutMs` on its own clock, even
   * across a restart. Leases depend on this. The only exception is a leadership transfer, which revokes the lease.
   */
  leaseIsUpheld(
    node: NodeView,
    request: Request,
    reply: Reply,
    servedAt: number,
    electionTimeoutMs: number,
  ): void {
    const shadow = this.#shadow(node.id);
    if (request.type === "AppendEntries" && reply.term === request.term)
      shadow.leaderHeardAt = Math.max(shadow.leaderHeardAt, servedAt);
    if (request.type !== "RequestVote" || request.leadershipTransfer) return;
    if (reply.type !== "RequestVoteReply" || !reply.voteGranted) return;
    const sinceMs = servedAt - shadow.leaderHeardAt;
    check(sinceMs < 0 || sinceMs >= electionTimeoutMs, () => [
      `node ${node.id} votes for ${request.from} in term ${request.term}`,
      `${sinceMs.toFixed(3)} ms after acknowledging a leader, which may hold a lease`,
    ]);
  }

  #checkVoteSent(node: NodeView, term: number, candidate: number): void {
    const { hardState } = node.durable;
    check(hardState.joining !== true, () => [
      `node ${node.id} votes for ${candidate} in term ${term} while joining`,
    ]);
    const isDurable = hardState.term === term && hardState.votedFor === candidate;
    check(isDurable || hardState.term > term, () => [
      `node ${node.id} votes for ${candidate} in term ${term}, but its hard state is`,
      `term ${hardState.term}, vote ${hardState.votedFor}`,
    ]);
    const { votes } = this.#shadow(node.id);
    const before = votes.get(term) ?? candidate;
    check(before === candidate, () => [
      `node ${node.id} votes for ${before} and ${candidate} in term ${term}`,
    ]);
    votes.set(term, candidate);
  }

  #checkAckSent(node: NodeView, request: AppendEntries): void {
    const index = request.prevLogIndex + request.entries.length;
    const term = request.entries.at(-1)?.term ?? request.prevLogTerm;
    const wasDurable = this.#shadow(node.id).everDurable[index]?.includes(term) ?? false;
    // An acknowledged entry need not be durable if a newer leader truncated it first and the newer term has been
    // persisted.
    const wasTruncated =
      node.durable.hardState.term > request.term && node.core?.log.term(index) !== term;
    check(index === 0 || wasDurable || wasTruncated || node.durable.holds(index, term), () => [
      `node ${node.id} acknowledges entry ${index} of term ${term}, which it never persisted`,
    ]);
  }

  /**
   * Checks that recovery lost no data that was reported as durable (`promised`). Entries from `uncertainFrom` onward
   * are exempt, because an in-flight write may have overwritten them.
   */
  recovered(promised: DurableState, found: DurableState, uncertainFrom = Infinity): void {
    const { node } = promised;
    for (let index = promised.firstIndex; index <= promised.lastIndex; index++) {
      const term = promised.term(index);
      check(index >= uncertainFrom || found.holds(index, term), () => [
        `node ${node} lost entry ${index} of term ${term} from its disk`,
      ]);
    }
    const snapshot = promised.snapshot?.meta.index ?? 0;
    check((found.snapshot?.meta.index ?? 0) >= snapshot, () => [
      `node ${node} lost its snapshot at index ${snapshot}`,
    ]);
  }

  // --- state machines and clients

  /**
   * Checks State Machine Safety. The applied index may exceed the commit index only when the node installs a snapshot,
   * which `snapshotWritten` has already verified.
   */
  applied(node: NodeView, index: number, hash: number): void {
    const shadow = this.#shadow(node.id);
    const snapshot = node.durable.snapshot?.meta.index ?? 0;
    const committed = Math.max(node.core?.log.commitIndex ?? 0, snapshot);
    check(index > shadow.appliedIndex && index <= committed, () => [
      `applied index of node ${node.id} went from ${shadow.appliedIndex} to ${index}`,
    ]);
    shadow.appliedIndex = index;
    this.stateIs(node.id, index, hash);
  }

  /** Checks that all nodes have the same state hash at `index`. A negative hash means unknown and is skipped. */
  stateIs(node: number, index: number, hash: number): void {
    if (hash < 0) return;
    const known = (this.#hashes[index] ??= hash);
    check(known === hash, () => [
      `State Machine Safety: node ${node} has diverged at index ${index}`,
    ]);
  }

  /** Records the index and term that a leader assigned to a client's command. */
  proposalAccepted(index: number, term: number, command: Uint8Array): void {
    (this.#accepted[index] ??= new Map()).set(term, command);
  }

  /** Checks that an acknowledged write is committed and durable on a majority. `index` is the node's applied index. */
  writeAcknowledged(node: NodeView, index: number): void {
    this.afterStep(node);
    check(index > 0 && index <= this.commitIndex, () => [
      `node ${node.id} acknowledges a write at index ${index}, but the commit index is ${this.commitIndex}`,
    ]);
    this.majorityHolds(index);
  }

  /** Thesis §6.4: a read observes everything committed before it was requested. */
  readConfirmed(node: number, index: number, commitAtRequest: number): void {
    check(index >= commitAtRequest, () => [
      `node ${node} confirms a read at index ${index}, but the commit index was already ${commitAtRequest}`,
    ]);
  }

  /** Thesis §6.4.1: no newer term has a leader while the leader of `term` holds its lease. */
  leaseIsHeld({ id }: NodeView, term: number): void {
    const newest = Math.max(...this.#leaders.keys());
    check(newest <= term, () => [
      `node ${id} serves a lease read in term ${term}, but node ${this.#leaders.get(newest)} is leader in term`,
      `${newest}`,
    ]);
  }

  /** Rechecks all logs in full; `afterStep` checks them only incrementally. */
  checkAll(): void {
    for (const node of this.#nodes) {
      const { core } = node;
      if (core === null) continue;
      const { commitIndex } = this.#shadow(node.id);
      for (let index = core.log.firstIndex; index <= core.log.lastIndex; index++) {
        this.#register(node, getEntry(node, index), core.log.term(index - 1));
        if (index <= commitIndex) this.#checkMatchesCommitted(node, index);
      }
    }
    this.majorityHolds(this.commitIndex);
  }

  #restarted(shadow: Shadow, node: NodeView): void {
    shadow.core = node.core;
    shadow.log = [];
    shadow.term = 0;
    shadow.leaderTerm = 0;
    shadow.commitIndex = 0;
    shadow.appliedIndex = 0;
  }

  #shadow(node: number): Shadow {
    return (this.#shadows[node] ??= newShadow());
  }
}

const newHardState: HardState = { term: 0, votedFor: -1 };

/** Returns an entry of a running node's log, from memory or from disk. */
export function getEntry({ id, core, durable }: NodeView, index: number): LogEntry {
  const { log } = core!;
  if (index >= log.tailIndex) return log.entry(index);
  const [entry] = durable.read(index);
  check(entry?.term === log.term(index), () => [
    `node ${id} evicted entry ${index} of term ${log.term(index)}, which is not on its disk`,
  ]);
  return entry!;
}

function newShadow(): Shadow {
  return {
    core: null,
    log: [],
    commitIndex: 0,
    term: 0,
    leaderTerm: 0,
    appliedIndex: 0,
    hardState: newHardState,
    wipedState: null,
    everDurable: [],
    votes: new Map(),
    leaderHeardAt: -Infinity,
  };
}

function check(condition: boolean, describe: () => readonly string[]): void {
  if (!condition) throw new InvariantViolation(describe().join(" "));
}

function throwIfViolation(violation: string | null): void {
  check(violation === null, () => [violation!]);
}

function isSameEntry(a: LogEntry, b: LogEntry): boolean {
  if (a === b) return true;
  if (a.index !== b.index || a.term !== b.term || a.type !== b.type) return false;
  return isSameBytes(a.command, b.command);
}

function isSameBytes(a: Uint8Array, b: Uint8Array): boolean {
  if (a.length !== b.length) return false;
  // `Buffer.compare` is much faster on large inputs, but its call overhead dominates for small commands.
  if (a.length > 256) return Buffer.compare(a, b) === 0;
  for (let at = 0; at < a.length; at++) if (a[at] !== b[at]) return false;
  return true;
}
