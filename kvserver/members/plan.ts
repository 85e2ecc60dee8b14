import { everywhere, parseAddress } from "../../lib/address.js";
import type { Member, Members } from "../../raft/core/members.js";
import { impossible } from "../access/accessChange.js";
import { RpcError, RpcStatus } from "../../rpc/api/status.js";

/** Maximum number of removed members' certificate ids kept on the deny list. */
const maxFormerCertificates = 1_000;

export interface NewMember {
  readonly addresses: readonly string[];
  /** Undefined when an administrator adds a node that has not started yet. */
  readonly storageId: string | undefined;
  /** The id in the node's certificate; undefined without TLS. */
  readonly certificateId: string | undefined;
  readonly staysLearner: boolean;
  /** Id of the member to replace. */
  readonly replaces: number | undefined;
}

/*
 * Each function returns the next configuration, or `now` itself if the change is already in effect, which makes
 * requests idempotent. An invalid change throws an RpcError.
 */

/**
 * Adds a learner, or updates an existing one: an administrator can add a node before it starts, or designate an
 * existing learner to replace another member.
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
  // A replaced learner is removed immediately; a replaced voter stays until its successor has caught up.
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
 * @param answers whether a member has recently responded to the leader.
 * @param force remove the member even if the cluster loses its quorum.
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
    const text = `only ${up} of the ${voters.length} remaining voters are reachable, which is not a quorum`;
    throw impossible(
      `${text}: the cluster would become unavailable. Start or replace the others first`,
    );
  }
  return { ...withFormer(now, removed), members };
}

/** Applies the addresses and certificate ids that members have reported. Returns `now` if nothing changed. */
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
  if (other !== undefined) throw impossible(`node ${other.id} is already replacing node ${old.id}`);
  return { role: "learner", becomesVoter: true, replaces: old.id };
}

function withoutReplaces(member: Member): Member {
  const { replaces, ...kept } = member;
  return replaces === undefined ? member : kept;
}

function withChanged(now: Members, member: Member, changed: Member): Members {
  return { ...now, members: now.members.map((each) => (each === member ? changed : each)) };
}

/** Adds a removed member's certificate to the deny list, so that no new node can join with it. */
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
    throw impossible(`other nodes can't connect to ${address}: use a routable address`);
}

function checkCertificate(now: Members, certificateId: string | undefined): void {
  if (certificateId === undefined) return;
  const owner = now.members.find((member) => member.certificateId === certificateId);
  const isFormer = now.formerCertificates?.includes(certificateId) === true;
  if (owner === undefined && !isFormer) return;
  const whose = owner === undefined ? "a node that was removed" : `node ${owner.id}`;
  throw impossible(`this is the certificate of ${whose}: a new node needs its own certificate`);
}

function mustHave({ members }: Members, id: number): Member {
  const member = members.find((each) => each.id === id);
  if (member !== undefined) return member;
  throw new RpcError(RpcStatus.NOT_FOUND, `node ${id} is not a member`);
}

function taken({ id, addresses }: Member): RpcError {
  const cure = `replace it (--replace ${id}), or remove it first`;
  return impossible(`node ${id} already has the address ${addresses.join(", ")}: ${cure}`);
}
