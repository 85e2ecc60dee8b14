import { EntryType } from "../../raft/core/clusterVersions.js";
import {
  decodeMembers,
  firstMembers,
  type LogEntry,
  type Members,
  type RaftCore,
  type SnapshotMeta,
} from "../../raft/core/index.js";

/** The subset of `NodeView` used here. */
interface Node {
  readonly id: number;
  readonly core: {
    readonly role: string;
    readonly log: Pick<
      RaftCore["log"],
      "firstIndex" | "lastIndex" | "commitIndex" | "term" | "configurations"
    >;
  } | null;
}

interface Logged {
  readonly index: number;
  readonly term: number;
  readonly record: Members;
}

/** Membership statistics of a run. */
export interface MemberCounts {
  /** Number of committed membership entries. A voter change takes two, because of joint consensus. */
  changes: number;
  /** Members that were removed. */
  removals: number;
  /** Leader crashes during joint consensus. */
  jointCrashes: number;
}

/** Membership invariants (Raft §6). Most methods return a violation message, or null. */
export class MemberRules {
  readonly counts: MemberCounts = { changes: 0, removals: 0, jointCrashes: 0 };
  #first: Members = firstMembers([]);
  /** All membership records appended by leaders, in index order. */
  readonly #logged: Logged[] = [];
  /** The committed subset of `#logged`. */
  readonly #committed: Logged[] = [];
  /** Each node's configuration after its last step. */
  readonly #used = new Map<number, Members>();

  /** Sets the initial voters. */
  begin(ids: readonly number[]): void {
    this.#first = firstMembers(ids.map((id) => ({ id, addresses: [] })));
  }

  /** The latest committed configuration. */
  get committed(): Members {
    return this.#committed.at(-1)?.record ?? this.#first;
  }

  /** The latest committed configuration, followed by all later ones that could still be committed. */
  get inUse(): Members[] {
    const { committed } = this;
    const later = this.#logged.filter(({ index }) => index > committed.index);
    return [committed, ...later.map(({ record }) => record)];
  }

  /**
   * Whether `nodes` include a majority of the voters. During joint consensus only the new voters count, because the
   * final configuration may already be in use.
   */
  isMajority(nodes: ReadonlySet<number>): boolean {
    return isMajority(getVoterIds(this.committed), nodes);
  }

  /** Checks an `entry` that the leader `node` has just appended. */
  logs(entry: LogEntry, node: Node): string | null {
    if (entry.type !== EntryType.members) return null;
    const { index, term } = entry;
    const { log } = node.core!;
    const record = { ...decodeMembers(entry.command), index };
    const before = this.#findLatest(log, index - 1);
    const place = this.#logged.findIndex((other) => other.index > index);
    this.#logged.splice(place === -1 ? this.#logged.length : place, 0, { index, term, record });
    if (before.index > log.commitIndex)
      return `node ${node.id} changes the configuration at index ${index} before entry ${before.index} is committed`;
    if (!getQuorumKeys(before).some((majority) => getQuorumKeys(record).includes(majority)))
      return `the configurations at indexes ${before.index} and ${index} have no overlapping majorities`;
    return findReusedId(before, record);
  }

  /**
   * Checks that the nodes that persisted entry `index` (`holders`) form a quorum. If the configuration changed during
   * this step, entries after the previous membership entry may use either configuration.
   */
  commits({ id, core }: Node, index: number, holders: ReadonlySet<number>): string | null {
    const used = this.#used.get(id) ?? this.#first;
    const newest = core!.log.configurations.newest.value.record;
    if (isQuorum(used, holders)) return null;
    if (used.index < index && isQuorum(newest, holders)) return null;
    return `node ${id} commits without a majority of both the old and the new voters`;
  }

  /** Records that `entry` is committed. */
  nowCommitted({ index, term, type }: LogEntry): void {
    if (type !== EntryType.members) return;
    const logged = this.#logged.find((other) => other.index === index && other.term === term)!;
    const gone = this.committed.members.filter(
      ({ id }) => !logged.record.members.some((member) => member.id === id),
    );
    this.#committed.push(logged);
    this.counts.changes++;
    this.counts.removals += gone.length;
  }

  /**
   * Checks that a node uses the latest configuration in its log, and that a leader is a voter in the old or new
   * configuration.
   */
  differs(node: Node): string | null {
    const { log, role } = node.core!;
    const { record } = log.configurations.newest.value;
    const { index } = this.#findLatest(log, log.lastIndex);
    this.#used.set(node.id, record);
    if (record.index !== index)
      return `node ${node.id} uses the configuration from index ${record.index}, expected ${index}`;
    if (role !== "leader" || [...getVoterIds(record), ...record.oldVoters].includes(node.id))
      return null;
    return `node ${node.id} is leader but not a voter`;
  }

  /** Counts leader crashes during joint consensus. */
  crashes({ core }: Node): void {
    if (core?.role === "leader" && core.log.configurations.newest.value.isJoint)
      this.counts.jointCrashes++;
  }

  /** Checks that a snapshot carries the configuration as of its last entry. */
  snapshotDiffers({ index, members }: SnapshotMeta): string | null {
    const known = this.#committed.findLast((record) => record.index <= index)?.record;
    if (JSON.stringify(known) === JSON.stringify(members)) return null;
    return `the snapshot at index ${index} has the configuration from index ${members?.index}, expected ${known?.index}`;
  }

  /** Returns the latest record in `log` up to `last`. Compacted entries are known to be committed. */
  #findLatest(log: NonNullable<Node["core"]>["log"], last: number): Members {
    const isIn = (logged: Logged): boolean =>
      logged.index < log.firstIndex
        ? this.#committed.includes(logged)
        : log.term(logged.index) === logged.term;
    const newest = this.#logged.findLast((logged) => logged.index <= last && isIn(logged));
    return newest?.record ?? this.#first;
  }
}

function getVoterIds({ members }: Members): number[] {
  return members.filter(({ role }) => role === "voter").map(({ id }) => id);
}

function isMajority(voters: readonly number[], nodes: ReadonlySet<number>): boolean {
  return voters.filter((id) => nodes.has(id)).length * 2 > voters.length;
}

function isQuorum(record: Members, nodes: ReadonlySet<number>): boolean {
  const { oldVoters } = record;
  return (
    isMajority(getVoterIds(record), nodes) &&
    (oldVoters.length === 0 || isMajority(oldVoters, nodes))
  );
}

/** Returns the configuration's voter sets (two during joint consensus) as comparable strings. */
function getQuorumKeys(record: Members): string[] {
  const sets = [getVoterIds(record), record.oldVoters].filter((voters) => voters.length > 0);
  return sets.map((voters) => voters.toSorted((a, b) => a - b).join(" "));
}

function findReusedId(before: Members, next: Members): string | null {
  const isNew = (id: number): boolean => !before.members.some((member) => member.id === id);
  const again = next.members.find(({ id }) => isNew(id) && id < before.nextId);
  if (again !== undefined) return `member ID ${again.id} is reused at index ${next.index}`;
  const isCounted =
    next.nextId >= before.nextId && next.members.every(({ id }) => id < next.nextId);
  return isCounted ? null : `nextId ${next.nextId} at index ${next.index} is already in use`;
}
