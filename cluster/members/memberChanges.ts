import { formatInvalidAddress, parseAddress, wildcardHosts } from "../../lib/address.js";
import type { Member, Members } from "../../raft/core/index.js";
import { RpcError, RpcStatus } from "../../rpc/status.js";
import { preconditionError } from "../requestError.js";

export interface NewMember {
  readonly addresses: readonly string[];
  /** Undefined when an administrator adds a node that has not started yet. */
  readonly publicKey: string | undefined;
  /** The ID in the node's certificate, if it has one. */
  readonly certificateId: string | undefined;
  readonly staysLearner: boolean;
  /** ID of the member to replace. */
  readonly replaces: number | undefined;
}

/*
 * Each function returns the next configuration, or `current` if the change is already in effect, which makes requests
 * idempotent. An invalid change throws an RpcError.
 */

/**
 * Adds a learner, or updates an existing one: an administrator can add a node before it starts, or designate an
 * existing learner to replace another member.
 */
export function addMember(current: Members, wanted: NewMember): { id: number; next: Members } {
  const { addresses, publicKey, certificateId, replaces } = wanted;
  const duplicate = current.members.find((member) => member.publicKey === publicKey);
  if (publicKey !== undefined && duplicate !== undefined)
    return { id: duplicate.id, next: current };
  checkAddresses(addresses);
  checkCertificate(current, certificateId);
  const isReplaced = replaces !== undefined && wasRemoved(current, replaces);
  const successor =
    isReplaced && publicKey === undefined && findAtAddress(current, addresses, undefined);
  if (successor) return { id: successor.id, next: current };
  const old = replaces === undefined ? undefined : requireMember(current, replaces);
  const existing = findAtAddress(current, addresses, old);
  const isFree = publicKey === undefined || existing?.publicKey === undefined;
  if (existing !== undefined && (existing.role !== "learner" || !isFree))
    throw addressInUseError(existing);
  const keepsRole = existing !== undefined && (old === undefined || existing.replaces === old.id);
  if (keepsRole && publicKey === undefined) return { id: existing.id, next: current };
  const member: Member = {
    ...(existing ?? { id: current.nextId, addresses }),
    ...(keepsRole ? { role: "learner" } : getInitialRole(current, wanted, old)),
    ...(publicKey !== undefined && { publicKey, addresses }),
    ...(certificateId !== undefined && { certificateId }),
  };
  // A replaced learner is removed immediately; a replaced voter stays until its successor has caught up.
  const leaves = (other: Member): boolean =>
    other === existing || (other === old && old.role === "learner");
  const members = [...current.members.filter((other) => !leaves(other)), member];
  const nextId = Math.max(current.nextId, member.id + 1);
  return { id: member.id, next: { ...current, members, nextId } };
}

export function promoteMember(current: Members, id: number): Members {
  const member = requireMember(current, id);
  if (member.role === "voter" || member.becomesVoter === true) return current;
  return withChanged(current, member, { ...member, becomesVoter: true });
}

export function updateMember(current: Members, id: number, addresses: readonly string[]): Members {
  const member = requireMember(current, id);
  checkAddresses(addresses);
  const owner = findAtAddress(current, addresses, member);
  if (owner !== undefined) throw addressInUseError(owner);
  if (String(addresses) === String(member.addresses)) return current;
  return withChanged(current, member, { ...member, addresses });
}

/**
 * @param isResponsive whether a member has recently responded to the leader.
 * @param force remove the member even if the cluster loses its quorum.
 */
export function removeMember(
  current: Members,
  id: number,
  isResponsive: (id: number) => boolean,
  force: boolean,
): Members {
  if (wasRemoved(current, id)) return current;
  const removed = requireMember(current, id);
  const members = current.members
    .filter((member) => member !== removed)
    .map((member) => {
      const { replaces, ...kept } = member;
      return replaces === id ? kept : member;
    });
  const voters = members.filter(({ role }) => role === "voter");
  if (voters.length === 0)
    throw preconditionError(`node ${id} is the last voter: add another one first`);
  const up = voters.filter((voter) => isResponsive(voter.id)).length;
  if (removed.role === "voter" && up <= voters.length / 2 && !force) {
    const text = `only ${up} of the ${voters.length} remaining voters are reachable, which is not a quorum`;
    throw preconditionError(
      `${text}: the cluster would become unavailable. Start or replace the others first`,
    );
  }
  return { ...current, members };
}

function wasRemoved({ members, nextId }: Members, id: number): boolean {
  return id >= 0 && id < nextId && !members.some((member) => member.id === id);
}

function getInitialRole(
  current: Members,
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
  const other = current.members.find(({ replaces }) => replaces === old.id);
  if (other !== undefined)
    throw preconditionError(`node ${other.id} is already replacing node ${old.id}`);
  return { role: "learner", becomesVoter: true, replaces: old.id };
}

function withChanged(current: Members, member: Member, changed: Member): Members {
  return { ...current, members: current.members.map((each) => (each === member ? changed : each)) };
}

function findAtAddress(
  { members }: Members,
  addresses: readonly string[],
  except: Member | undefined,
): Member | undefined {
  return members.find(
    (member) =>
      member !== except && member.addresses.some((address) => addresses.includes(address)),
  );
}

function checkAddresses(addresses: readonly string[]): void {
  if (addresses.length === 0) throw preconditionError("member requires at least one address");
  for (const address of addresses) {
    const host = parseAddress(address)?.host;
    if (host === undefined)
      throw preconditionError(
        `invalid address ${formatInvalidAddress(address)}: expected HOST:PORT`,
      );
    if (wildcardHosts.includes(host))
      throw preconditionError(`other nodes can't connect to ${address}: use a routable address`);
  }
}

function checkCertificate(current: Members, certificateId: string | undefined): void {
  if (certificateId === undefined) return;
  const owner = current.members.find((member) => member.certificateId === certificateId);
  const isFormer = current.revokedCertificates?.includes(certificateId) === true;
  if (owner === undefined && !isFormer) return;
  const whose = owner === undefined ? "a removed node" : `node ${owner.id}`;
  throw preconditionError(`certificate belongs to ${whose}: a new node needs its own certificate`);
}

function requireMember({ members }: Members, id: number): Member {
  const member = members.find((each) => each.id === id);
  if (member !== undefined) return member;
  throw new RpcError(RpcStatus.NOT_FOUND, `node ${id} is not a member`);
}

function addressInUseError({ id, addresses }: Member): RpcError {
  const advice = `replace it (--replace ${id}, or "npx mprpc-raft member replace"), or remove it first`;
  const text = `node ${id} already has the address ${addresses.join(", ")}: ${advice}`;
  return new RpcError(RpcStatus.FAILED_PRECONDITION, text, { reason: "memberExists" });
}
