/**
 * What a member does.
 *
 *     learner --(it has caught up, and `becomesVoter` is set)--> voter --(it is removed)--> leaving --> gone
 */
export type MemberRole = "voter" | "learner" | "leaving";

export interface Member {
  /** Any number from 0 on. The id of a removed member is never used again. */
  readonly id: number;
  readonly role: MemberRole;
  /** `host:port`; each of them may be tried. */
  readonly addresses: readonly string[];
  /** What the node's certificate must name, in 32 hexadecimal digits; absent without certificates. */
  readonly certificateId?: string;
  /**
   * The id of the node's data directory, in hexadecimal digits. Absent for the first members of a cluster, and
   * as long as the member's node has not started.
   */
  readonly storageId?: string;
  /** This learner becomes a voter as soon as it has caught up. */
  readonly becomesVoter?: boolean;
  /** The voter that leaves when this learner becomes a voter. */
  readonly replaces?: number;
}

/** All members of a cluster. The log, snapshots and handshakes hold this record as JSON. */
export interface Members {
  /** The index of the log entry that holds this record; 0: the members are those of the node list. */
  readonly index: number;
  readonly members: readonly Member[];
  /**
   * Not empty while the voters change (Raft §6): then a majority of these voters must agree, too, and members
   * that are "leaving" still get all entries.
   */
  readonly oldVoters: readonly number[];
  /** The id that the next new member will get. */
  readonly nextId: number;
  /** What the certificates of former members name. No new node may join with them. */
  readonly formerCertificates?: readonly string[];
}

/** The members of a new cluster: all vote. */
export function firstMembers(members: readonly Omit<Member, "role">[]): Members {
  return {
    index: 0,
    members: members.map((member) => ({ ...member, role: "voter" })),
    oldVoters: [],
    nextId: Math.max(-1, ...members.map(({ id }) => id)) + 1,
  };
}

export function encodeMembers(members: Members): Uint8Array {
  return new TextEncoder().encode(JSON.stringify(members));
}

/** @throws SyntaxError for bytes that `encodeMembers` has not written. */
export function decodeMembers(bytes: Uint8Array): Members {
  return JSON.parse(new TextDecoder("utf-8", { fatal: true }).decode(bytes)) as Members;
}

/** Why `next` must not follow `now`, or null. */
export function whyImpossible(now: Members, next: Members): string | null {
  if (votersOf(next).length === 0) return "a cluster needs a voter";
  const isNew = (id: number): boolean => !now.members.some((member) => member.id === id);
  const again = next.members.find(({ id }) => id < now.nextId && isNew(id));
  return again === undefined
    ? null
    : `the id ${again.id} was used before: the next free one is ${now.nextId}`;
}

/**
 * The record that begins the change from `now` to `next`. If the voters differ, it is joint: the old voters
 * decide, too, and those that `next` no longer has stay until the change is complete.
 */
export function beginChange(now: Members, next: Members): Members {
  const nextId = Math.max(now.nextId, ...next.members.map(({ id }) => id + 1));
  const [before, after] = [votersOf(now), votersOf(next)];
  const isSame = before.length === after.length && before.every((id) => after.includes(id));
  if (isSame) return { ...next, nextId, oldVoters: [] };
  const isKept = (id: number): boolean => next.members.some((member) => member.id === id);
  const leaving = now.members
    .filter(({ id }) => before.includes(id) && !isKept(id))
    .map((member): Member => ({ ...member, role: "leaving" }));
  return { ...next, nextId, members: [...next.members, ...leaving], oldVoters: before };
}

/** The record that completes a joint change. */
export function completeChange(joint: Members): Members {
  const members = joint.members.filter(({ role }) => role !== "leaving");
  return { ...joint, members, oldVoters: [] };
}

/** The learners in `ids` become voters, and the voters that they replace leave. */
export function promote(now: Members, ids: ReadonlySet<number>): Members {
  const replaced = now.members.map(({ id, replaces }) => (ids.has(id) ? replaces : undefined));
  const members = now.members
    .filter(({ id }) => !replaced.includes(id))
    .map((member): Member => {
      if (!ids.has(member.id)) return member;
      const { becomesVoter: _, replaces: _replaced, ...kept } = member;
      return { ...kept, role: "voter" };
    });
  return { ...now, members };
}

/** The ids of those that vote, also after a change that is under way. */
export function votersOf({ members }: Pick<Members, "members">): number[] {
  return members.filter(({ role }) => role === "voter").map(({ id }) => id);
}
