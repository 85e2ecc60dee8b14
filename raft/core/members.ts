import type { TermStart } from "./termHistory.js";

/**
 * A member's role in the cluster.
 *
 *     learner --(caught up, and `becomesVoter` is set)--> voter --(removal starts)--> leaving --> removed
 */
export type MemberRole = "voter" | "learner" | "leaving";

export interface Member {
  /** A non-negative integer. The ID of a removed member is never reused. */
  readonly id: number;
  readonly role: MemberRole;
  /** Candidate addresses, as `host:port`. */
  readonly addresses: readonly string[];
  /** The ID required in the node's certificate, as 32 hex digits. Absent if certificates are not used. */
  readonly certificateId?: string;
  /** The public half of the node's `MemberKey`. Absent for a member whose node has not started yet. */
  readonly publicKey?: string;
  /** `Members.secretNumber` when `publicKey` was recorded. The node has learned that secret or a later one. */
  readonly secretNumber?: number;
  /** If set, this learner is promoted to voter as soon as it has caught up. */
  readonly becomesVoter?: boolean;
  /** The voter to remove when this learner is promoted. */
  readonly replaces?: number;
}

/** A condition that an administrator has declared for the whole cluster. The application decides its effect. */
export interface Alarm {
  readonly type: string;
  /** Tells alarms of the same type apart. It is chosen by the administrator, and need not be a member's ID. */
  readonly source: string;
}

/** The member list of a cluster. It is encoded as JSON in the log, in snapshots and in handshakes. */
export interface Members {
  /** The index of the log entry that contains this record, or 0 for the initial members. */
  readonly index: number;
  readonly members: readonly Member[];
  /**
   * The outgoing voters of a joint configuration (Raft §6); otherwise empty. A majority of them must also agree, and
   * "leaving" members still receive all entries.
   */
  readonly oldVoters: readonly number[];
  /** The ID to assign to the next new member. */
  readonly nextId: number;
  /** 32 hex digits. Absent until the cluster is bootstrapped, and in C++-compatible mode. */
  readonly clusterId?: string;
  /**
   * Orders the clusters of one lineage: a later restore has a higher generation. It is 0 if the restored state had no
   * revision, and absent if the cluster was never restored or recovered.
   */
  readonly generation?: number;
  /** The certificate IDs of removed members, oldest first. */
  readonly revokedCertificates?: readonly string[];
  /** The raised alarms, oldest first. Like the members, they are not carried over to a restored cluster. */
  readonly alarms?: readonly Alarm[];
  /**
   * The membership secrets, newest first. A new one is added whenever a member key is revoked, by an entry that the
   * key's owner never receives. Knowing a node's newest secret thus proves membership to it, however far it lags. Never
   * log these or send them to a non-member.
   */
  readonly secrets?: readonly string[];
  /** How many secrets preceded the newest one. Default: 0. */
  readonly secretNumber?: number;
  /** The recent terms in the log, oldest first. */
  readonly terms?: readonly TermStart[];
}

/** A node that has missed this many revocations has no secret in common with its peers, and is rejected. */
const maxSecrets = 100;
/** Older revocations are forgotten; by then, their certificates have normally expired. */
const maxRevokedCertificates = 1_000;

/** Creates the initial member list of a new cluster, in which all members are voters. */
export function firstMembers(members: readonly Omit<Member, "role">[]): Members {
  return {
    index: 0,
    members: members.map((member) => ({ ...member, role: "voter" })),
    oldVoters: [],
    nextId: Math.max(-1, ...members.map(({ id }) => id)) + 1,
  };
}

export function withoutSecrets(members: Members): Members {
  const { secrets: _, ...rest } = members;
  return rest;
}

/**
 * Revokes the credentials of the members that `next` removes, and of those whose keys it replaces. Ties each new key to
 * the resulting secret.
 */
export function withRevocations(now: Members, next: Members, createSecret?: () => string): Members {
  if (now.secrets === undefined || createSecret === undefined) return next;
  const removed = now.members.filter(({ id }) => !findMember(next, id));
  const getOldKey = (id: number): string | undefined => findMember(now, id)?.publicKey;
  const withNewKey = next.members.filter(({ id, publicKey }) => publicKey !== getOldKey(id));
  const revokesKey = removed.length > 0 || withNewKey.some(({ id }) => getOldKey(id) !== undefined);
  const secretNumber = (now.secretNumber ?? 0) + (revokesKey ? 1 : 0);
  const members = next.members.map((it) =>
    withNewKey.includes(it) ? { ...it, secretNumber } : it,
  );
  if (!revokesKey) return { ...next, members };
  const certificates = removed.flatMap(({ certificateId }) => certificateId ?? []);
  return {
    ...next,
    members,
    secretNumber,
    secrets: [createSecret(), ...now.secrets].slice(0, maxSecrets),
    revokedCertificates: [...(now.revokedCertificates ?? []), ...certificates].slice(
      -maxRevokedCertificates,
    ),
  };
}

export function findMember({ members }: Members, id: number): Member | undefined {
  return members.find((member) => member.id === id);
}

export function encodeMembers(members: Members): Uint8Array {
  return new TextEncoder().encode(JSON.stringify(members));
}

/** @throws SyntaxError if the bytes are not valid JSON. */
export function decodeMembers(bytes: Uint8Array): Members {
  return JSON.parse(new TextDecoder("utf-8", { fatal: true }).decode(bytes)) as Members;
}

/** Returns an error message if the change from `now` to `next` is invalid; otherwise null. */
export function validateChange(now: Members, next: Members): string | null {
  if (getVoterIds(next).length === 0) return "a cluster needs at least one voter";
  const isNew = (id: number): boolean => !now.members.some((member) => member.id === id);
  const again = next.members.find(({ id }) => id < now.nextId && isNew(id));
  return again === undefined
    ? null
    : `member ID ${again.id} has already been used: the next available ID is ${now.nextId}`;
}

/**
 * Returns the configuration that starts the change from `now` to `next`. If the voters differ, it is a joint
 * configuration, and removed voters remain as "leaving" until the change completes.
 */
export function beginChange(now: Members, next: Members): Members {
  const nextId = Math.max(now.nextId, ...next.members.map(({ id }) => id + 1));
  const [before, after] = [getVoterIds(now), getVoterIds(next)];
  const isSame = before.length === after.length && before.every((id) => after.includes(id));
  if (isSame) return { ...next, nextId, oldVoters: [] };
  const isKept = (id: number): boolean => next.members.some((member) => member.id === id);
  const leaving = now.members
    .filter(({ id }) => before.includes(id) && !isKept(id))
    .map((member): Member => ({ ...member, role: "leaving" }));
  return { ...next, nextId, members: [...next.members, ...leaving], oldVoters: before };
}

/** Returns the configuration that follows a joint configuration. */
export function completeChange(joint: Members): Members {
  const members = joint.members.filter(({ role }) => role !== "leaving");
  return { ...joint, members, oldVoters: [] };
}

/** Promotes the learners in `ids` and removes the voters that they replace. */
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

/** Returns the IDs of the voters in the incoming configuration. */
export function getVoterIds({ members }: Pick<Members, "members">): number[] {
  return members.filter(({ role }) => role === "voter").map(({ id }) => id);
}
