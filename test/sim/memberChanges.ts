import { firstMembers, type Member, type Members } from "../../raft/core/index.js";
import type { Prng } from "../support/prng.js";
import type { ClusterParts, MemberTuning, SimNode } from "./nodeKind.js";

export const sameMembers: MemberTuning = { maxIntervalMs: Infinity, maxVoters: 7, maxIds: 0 };

/**
 * Simulates operators, who add, promote, replace and remove members at random, start the new nodes, and stop some of
 * the removed ones.
 */
export class MemberChanges {
  isStopped = false;
  readonly #cluster: ClusterParts;
  readonly #prng: Prng;

  constructor(cluster: ClusterParts, prng: Prng) {
    this.#cluster = cluster;
    this.#prng = prng;
  }

  start(): void {
    const { clock, tuning, hasMemberChanges } = this.#cluster;
    if (!hasMemberChanges) return;
    clock.after(this.#prng.between(0, tuning.members.maxIntervalMs), () => {
      if (this.isStopped) return;
      this.#manageNodes();
      this.#change();
      this.start();
    });
  }

  /** Stops initiating changes. */
  stop(): void {
    this.isStopped = true;
  }

  /** True if no change is pending. */
  get isComplete(): boolean {
    const { members, oldVoters } = this.#cluster.invariants.members.committed;
    return oldVoters.length === 0 && members.every(({ becomesVoter }) => becomesVoter !== true);
  }

  /** Starts every member that has not been started yet. */
  startAll(): void {
    for (const { id } of this.#cluster.invariants.members.committed.members) this.#startMember(id);
  }

  /**
   * Returns true if the cluster would keep its quorum after wiping this node, in the current and all pending
   * configurations.
   */
  mayLoseDisk(lost: SimNode): boolean {
    const { committed, inUse } = this.#cluster.invariants.members;
    // The disk of a removed node is never replaced.
    if (!committed.members.some(({ id }) => id === lost.id)) return false;
    return inUse
      .flatMap(({ members, oldVoters }) => [
        getVoterIds(members, false),
        getVoterIds(members, true),
        getVoterIds(members, true).filter((id) => getRemainingIds(members).includes(id)),
        oldVoters,
      ])
      .every((voters) => voters.length === 0 || this.#canVote(voters, lost));
  }

  /** Whether a majority of `voters` can vote. A wiped node cannot until it has rejoined. */
  #canVote(voters: readonly number[], lost?: SimNode): boolean {
    const able = voters.filter((id) => {
      const node = this.#cluster.node(id);
      return node !== undefined && node !== lost && !node.isJoining;
    });
    return able.length * 2 > voters.length;
  }

  /**
   * Randomly starts added members and stops removed ones. Some removed nodes are left running to test that they are
   * harmless.
   */
  #manageNodes(): void {
    const prng = this.#prng;
    const { members } = this.#cluster.invariants.members.committed;
    const ids = new Set(members.map(({ id }) => id));
    for (const id of ids) if (prng.chance(0.5)) this.#startMember(id);
    for (const node of this.#cluster.nodes) {
      if (ids.has(node.id) || node.core === null || !prng.chance(0.1)) continue;
      node.retire();
    }
  }

  #startMember(id: number): void {
    const { nodes, kind, operatorPrng, invariants } = this.#cluster;
    if (nodes.some((node) => node.id === id)) return;
    // A joining node receives either the committed membership or none.
    const initialMembers = { ...invariants.members.committed, index: 0 };
    const record = this.#prng.chance(0.7) ? initialMembers : firstMembers([]);
    const node = kind.createNode(id, operatorPrng.fork(), record, !this.#prng.chance(0.5));
    nodes.push(node);
    node.start();
    if (this.isStopped) node.update();
  }

  #change(): void {
    const leaders = this.#cluster.nodes.filter(({ core }) => core?.role === "leader");
    if (leaders.length === 0) return;
    const leader = this.#prng.pick(leaders);
    const { record } = leader.core!.log.configurations.newest.value;
    const next = this.#plan(record);
    if (!this.#staysAvailable(next)) return;
    leader.changeMembers(next);
    if (this.#prng.chance(0.2)) this.#crashSoon(leader);
  }

  /** Crashes the leader after a short delay, often during joint consensus. */
  #crashSoon(leader: SimNode): void {
    const { clock } = this.#cluster;
    clock.after(this.#prng.between(0, 50), () => leader.crash());
    clock.after(this.#prng.between(50, 500), () => leader.start());
  }

  /** Returns true if the cluster would stay available with this membership. */
  #staysAvailable({ members }: Members): boolean {
    const voters = getVoterIds(members, false);
    const { tuning, kind } = this.#cluster;
    return (
      voters.length <= tuning.members.maxVoters &&
      this.#canVote(voters) &&
      kind.canClientsReach(getRemainingIds(members))
    );
  }

  #plan(now: Members): Members {
    const prng = this.#prng;
    const members = now.members.filter(({ role }) => role !== "leaving");
    const one = prng.pick(members);
    switch (prng.int(0, 6)) {
      case 0:
        return this.#add(now, members, { becomesVoter: true });
      case 1:
        return this.#add(now, members, prng.chance(0.5) ? {} : { becomesVoter: true });
      case 2:
        return this.#add(now, members, { becomesVoter: true, replaces: one.id });
      case 3:
        return { ...now, members: members.filter((member) => member !== one) };
      case 4:
        return { ...now, members: members.filter(() => prng.chance(0.5)) };
      case 5:
        return { ...now, members: members.map((member) => this.#withRole(member)) };
      default:
        return { ...now, members: members.map((member) => this.#withAddresses(member)) };
    }
  }

  #add(now: Members, members: readonly Member[], how: Partial<Member>): Members {
    if (now.nextId >= this.#cluster.tuning.members.maxIds) return { ...now, members };
    const addresses = this.#cluster.kind.getAddresses(now.nextId);
    const member: Member = { id: now.nextId, role: "learner", addresses, ...how };
    return { ...now, members: [...members, member], nextId: now.nextId + 1 };
  }

  #withAddresses(member: Member): Member {
    return { ...member, addresses: this.#cluster.kind.getAddresses(member.id) };
  }

  /** Randomly promotes a learner, regardless of its lag, or demotes a voter. */
  #withRole(member: Member): Member {
    const { id, addresses } = member;
    const role = this.#prng.chance(0.7) ? "voter" : "learner";
    return this.#prng.chance(0.5) ? member : { id, addresses, role };
  }
}

/** Returns the IDs of the members that are neither leaving nor being replaced. */
export function getRemainingIds(members: readonly Member[]): number[] {
  const isReplaced = (id: number): boolean => members.some(({ replaces }) => replaces === id);
  return members
    .filter(({ id, role }) => role !== "leaving" && !isReplaced(id))
    .map(({ id }) => id);
}

function getVoterIds(members: readonly Member[], withCandidates: boolean): number[] {
  const isVoter = ({ role, becomesVoter }: Member): boolean =>
    role === "voter" || (withCandidates && becomesVoter === true);
  return members.filter(isVoter).map(({ id }) => id);
}
