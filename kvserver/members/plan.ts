import { everywhere, parseAddress } from "../../lib/address.js";
import type { Member, Members } from "../../raft/core/members.js";
import { impossible } from "../access/accessChange.js";
import { RpcError, RpcStatus } from "../../rpc/api/status.js";

/** How many certificates of former members are remembered. */
const maxFormerCertificates = 1_000;

export interface NewMember {
  readonly addresses: readonly string[];
  /** Undefined when an administrator adds a node that has not started yet. */
  readonly storageId: string | undefined;
  /** What the node's certificate names; undefined without TLS. */
  readonly certificateId: string | undefined;
  readonly staysLearner: boolean;
  /** The member whose place the new one takes. */
  readonly replaces: number | undefined;
}

/*
 * Each function returns the next members of the cluster, or `now` itself if they are already as wanted, so that a
 * request can be repeated. It throws an RpcError that says why a change is impossible.
 */

/**
 * Adds a learner. Its place may exist: an administrator can add a node before it has started, and let a learner
 * that exists replace another member.
 */
export function addMember(now: Members, wanted: NewMember): { id: number; next: Members } {
  const { addresses, storageId, certificateId, replaces } = wanted;
  const repeated = now.members.find((member) => member.storageId === storageId);
  if (storageId !== undefined && repeated !== undefined) return { id: repeated.id, next: now };
  if (addresses.length === 0) throw impossible("a member needs at least one address");
  for (const address of addresses) checkAddress(address);
  checkCertificate(now, certificateId);
  const old = replaces === undefined ? undefined : mustHave(now, replaces);
  const place = now.members.find(
    (member) => member !== old && member.addresses.some((address) => addresses.includes(address)),
  );
  const isFree = storageId === undefined || place?.storageId === undefined;
  if (place !== undefined && (place.role !== "learner" || !isFree)) throw taken(place);
  if (place !== undefined && storageId === undefined && old === undefined)
    return { id: place.id, next: now };
  const member: Member = {
    ...(place ?? { id: now.nextId, addresses }),
    ...(place !== undefined && old === undefined ? { role: "learner" } : roleOf(now, wanted, old)),
    ...(storageId !== undefined && { storageId, addresses }),
    ...(certificateId !== undefined && { certificateId }),
  };
  // A learner has no vote, so it leaves at once. A voter leaves when its successor has caught up.
  const leaves = (other: Member): boolean =>
    other === place || (other === old && old.role === "learner");
  const members = [...now.members.filter((other) => !leaves(other)), member];
  const nextId = Math.max(now.nextId, member.id + 1);
  return { id: member.id, next: { ...withFormer(now, old), members, nextId } };
}

export function promoteMember(now: Members, id: number): Members {
  const member = mustHave(now, id);
  if (member.role === "voter" || member.becomesVoter === true) return now;
  return withChanged(now, member, { ...member, becomesVoter: true });
}

/**
 * @param answers whether a member has answered the leader lately.
 * @param force accepts that the cluster stops until more of its members answer.
 */
export function removeMember(
  now: Members,
  id: number,
  answers: (id: number) => boolean,
  force: boolean,
): Members {
  if (id >= 0 && id < now.nextId && !now.members.some((member) => member.id === id)) return now;
  const removed = mustHave(now, id);
  const members = now.members
    .filter((member) => member !== removed)
    .map((member) => (member.replaces === id ? withoutReplaces(member) : member));
  const voters = members.filter(({ role }) => role === "voter");
  if (voters.length === 0) throw impossible(`node ${id} is the last voter: add another one first`);
  const up = voters.filter((voter) => answers(voter.id)).length;
  if (removed.role === "voter" && up <= voters.length / 2 && !force) {
    const text = `only ${up} of the ${voters.length} voters that would be left answer, which is no majority`;
    throw impossible(`${text}: the cluster would stop. Start or replace the others first`);
  }
  return { ...withFormer(now, removed), members };
}

/** Updates the members with what the nodes have since reported about themselves. Returns `now` if nothing is new. */
export function withNews(
  now: Members,
  newsOf: (id: number) => {
    readonly addresses: readonly string[] | undefined;
    readonly certificateId: string | undefined;
  },
): Members {
  let next = now;
  for (const member of now.members) {
    const { addresses = member.addresses, certificateId = member.certificateId } = newsOf(
      member.id,
    );
    if (addresses.join() === member.addresses.join() && certificateId === member.certificateId)
      continue;
    const changed = { ...member, addresses, ...(certificateId !== undefined && { certificateId }) };
    next = withChanged(next, member, changed);
  }
  return next;
}

function roleOf(
  now: Members,
  { staysLearner }: NewMember,
  old: Member | undefined,
): Pick<Member, "role" | "becomesVoter" | "replaces"> {
  if (old === undefined || old.role === "learner") {
    const becomesVoter = old === undefined ? !staysLearner : old.becomesVoter === true;
    const replaces = old?.replaces;
    return {
      role: "learner",
      ...(becomesVoter && { becomesVoter }),
      ...(replaces !== undefined && { replaces }),
    };
  }
  const other = now.members.find(({ replaces }) => replaces === old.id);
  if (other !== undefined) throw impossible(`node ${other.id} replaces node ${old.id} already`);
  return { role: "learner", becomesVoter: true, replaces: old.id };
}

function withoutReplaces(member: Member): Member {
  const { replaces, ...kept } = member;
  return replaces === undefined ? member : kept;
}

function withChanged(now: Members, member: Member, changed: Member): Members {
  return { ...now, members: now.members.map((each) => (each === member ? changed : each)) };
}

/** Remembers the certificate of a member that leaves, so that no new node can join with it. */
function withFormer(now: Members, old: Member | undefined): Members {
  if (old?.certificateId === undefined) return now;
  const formerCertificates = [...(now.formerCertificates ?? []), old.certificateId];
  return { ...now, formerCertificates: formerCertificates.slice(-maxFormerCertificates) };
}

function checkAddress(address: string): void {
  const host = parseAddress(address)?.host;
  if (host === undefined)
    throw impossible(`${JSON.stringify(address)} is not of the form HOST:PORT`);
  if (everywhere.includes(host))
    throw impossible(`other nodes can't connect to ${address}: name the machine's address`);
}

function checkCertificate(now: Members, certificateId: string | undefined): void {
  if (certificateId === undefined) return;
  const owner = now.members.find((member) => member.certificateId === certificateId);
  const isFormer = now.formerCertificates?.includes(certificateId) === true;
  if (owner === undefined && !isFormer) return;
  const whose = owner === undefined ? "a node that was removed" : `node ${owner.id}`;
  throw impossible(`this is the certificate of ${whose}: a new node needs one of its own`);
}

function mustHave({ members }: Members, id: number): Member {
  const member = members.find((each) => each.id === id);
  if (member !== undefined) return member;
  throw new RpcError(RpcStatus.NOT_FOUND, `there is no node ${id}`);
}

function taken({ id, addresses }: Member): RpcError {
  const cure = `replace it (--replace ${id}), or remove it first`;
  return impossible(`node ${id} has the address ${addresses.join(", ")}: ${cure}`);
}
