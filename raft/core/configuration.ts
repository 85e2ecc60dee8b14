import { firstMembers, getVoterIds, type Members } from "./members.js";

/**
 * A cluster configuration and its quorum rules (Raft §5.2, §6). All quorum decisions in the core go through this class.
 * A joint configuration requires separate majorities of the old voters and of the new voters.
 */
export class Configuration {
  readonly record: Members;
  /** True if any learner is awaiting promotion to voter. */
  readonly hasPendingPromotions: boolean;
  readonly #voters: Majority;
  /** Null unless the configuration is joint. */
  readonly #oldVoters: Majority | null;
  readonly #allVoters: ReadonlySet<number>;

  constructor(record: Members) {
    this.record = record;
    const voters = getVoterIds(record);
    this.#voters = new Majority(voters);
    this.#oldVoters = record.oldVoters.length === 0 ? null : new Majority(record.oldVoters);
    this.hasPendingPromotions = record.members.some(({ becomesVoter }) => becomesVoter === true);
    this.#allVoters = new Set([...voters, ...record.oldVoters].sort((a, b) => a - b));
  }

  /** Creates a configuration in which all of `ids` are voters. */
  static of(ids: Iterable<number>): Configuration {
    return new Configuration(firstMembers([...ids].map((id) => ({ id, addresses: [] }))));
  }

  /** True during joint consensus, when both the old and the new majority must agree. */
  get isJoint(): boolean {
    return this.#oldVoters !== null;
  }

  /** Returns true if `id` is a voter in the incoming configuration. */
  hasVoter(id: number): boolean {
    return this.#voters.ids.includes(id);
  }

  /** Returns true if `id` is a voter in either the incoming or the outgoing configuration. */
  hasVote(id: number): boolean {
    return this.#allVoters.has(id);
  }

  /** Returns the incoming and outgoing voters except `id`, in ascending order. */
  votersWithout(id: number): readonly number[] {
    return [...this.#allVoters].filter((other) => other !== id);
  }

  /** Returns all members except `id`: the replication targets when `id` is the leader. */
  membersWithout(id: number): readonly number[] {
    const ids = this.record.members.map((member) => member.id);
    return ids.filter((other) => other !== id).sort((a, b) => a - b);
  }

  /** Returns true if `nodes` form a quorum. */
  hasQuorum(nodes: ReadonlySet<number>): boolean {
    return (
      this.#voters.isMetBy(nodes) && (this.#oldVoters === null || this.#oldVoters.isMetBy(nodes))
    );
  }

  /** Returns true if `nodes` form a majority of the old or the new voters, and can thus block a quorum. */
  isBlockedBy(nodes: ReadonlySet<number>): boolean {
    return this.#voters.isMetBy(nodes) || this.#oldVoters?.isMetBy(nodes) === true;
  }

  /**
   * Returns the highest value that a quorum has reached. For match indexes, this is the committable index (Raft §5.3);
   * for timestamps, it is the latest time at which a quorum confirmed the leader.
   */
  quorumValue(valueOf: (voter: number) => number): number {
    const value = this.#voters.reached(valueOf);
    return this.#oldVoters === null ? value : Math.min(value, this.#oldVoters.reached(valueOf));
  }
}

/** A simple majority quorum over a set of nodes. */
class Majority {
  readonly ids: readonly number[];
  readonly #size: number;
  /** Scratch array that avoids an allocation in `reached`, which runs on every follower reply. */
  readonly #values: number[];

  constructor(ids: readonly number[]) {
    this.ids = ids;
    this.#size = (ids.length >> 1) + 1;
    this.#values = ids.map(() => 0);
  }

  isMetBy(nodes: ReadonlySet<number>): boolean {
    return this.ids.filter((id) => nodes.has(id)).length >= this.#size;
  }

  /** Returns the highest value that a majority has reached. */
  reached(valueOf: (id: number) => number): number {
    const values = this.#values;
    for (let at = 0; at < values.length; at++) values[at] = valueOf(this.ids[at]!);
    // Voter sets are small, so counting is ten times faster than sorting.
    let largest = -Infinity;
    for (const value of values) {
      if (value <= largest) continue;
      let reached = 0;
      for (const other of values) if (other >= value) reached++;
      if (reached >= this.#size) largest = value;
    }
    return largest;
  }
}
