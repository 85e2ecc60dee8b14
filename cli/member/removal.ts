/** What is left to do after a member has been removed. See "Limits" in docs/reference/threat-model.md. */

import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { ClusterMember, MemberList } from "../../clerk/index.js";
import { formatNodes } from "../../cluster/admin/diagnosis/availability.js";
import { getErrorMessage } from "../../lib/errors.js";
import { revocationListFile } from "../../rpc/tls/tlsDirectory.js";
import { addToRevocationList } from "../cert/identityDirectory.js";

const pollMs = 100;

export interface Removal {
  readonly member: ClusterMember;
  /** The member list after the change. It still has `member` if its replacement has not started yet. */
  readonly list: MemberList;
  /** The caller's certificate directory. */
  readonly certs: string | undefined;
  /** Whether the cluster accepts unencrypted connections. */
  readonly acceptsPlaintext: boolean;
  readonly usesSecret?: boolean;
  /** Only the key-value store has users and an etcd port. Default: true. */
  readonly isStore?: boolean;
  readonly timeoutMs: number;
  /** Asks a member directly for its own list, and rejects the certificates that `known` revokes. */
  readonly fetchList: (from: ClusterMember, known: MemberList) => Promise<MemberList>;
}

/**
 * Waits for the other members to commit the removal, revokes the certificate locally, and returns the text to print.
 * @throws Error if none of them confirms the removal.
 */
export async function finishRemoval(removal: Removal): Promise<string> {
  const { member, list, isStore = true } = removal;
  const { id, certificateId } = member;
  const steps = [
    !isStore
      ? "Its disk has a copy of the whole state. If the machine may be compromised, change any secrets in it."
      : "Its disk has a copy of all data and all password hashes, and it has seen the passwords and tokens of the users " +
        "who logged in to it. If the machine may be compromised, change these and any secrets in the data.",
  ];
  if (removal.acceptsPlaintext)
    steps.push(
      "The cluster accepts unencrypted connections, so it can join again as a new member. To prevent that, block it " +
        "in the firewall.",
    );
  if (removal.usesSecret === true)
    steps.push(
      "It has the shared secret, with which it can still read and modify all data, and join again. To prevent that, " +
        'rotate the secret (see "npx mprpc-raft docs security rotating-the-secret").',
    );
  else if (certificateId !== undefined)
    steps.push(
      `A client or a wiped node that does not know of the removal still trusts its certificate. Run "npx mprpc-raft cert ` +
        `revoke DIR ${certificateId}" on the CA's directory, and copy ${revocationListFile} to all nodes and clients.`,
    );
  else if (removal.certs !== undefined)
    steps.push(
      "WARNING: it never connected with a certificate, so the cluster can't revoke one. If one was issued for it, it " +
        `can join again with it: run "npx mprpc-raft cert revoke DIR NAME" on the CA's directory, and copy ${revocationListFile} to all nodes.`,
    );
  if (list.members.some((each) => each.id === id))
    return format(`Node ${id} remains a member until its replacement has caught up. Then:`, steps);

  const unconfirmed = await waitForCommit(removal);
  if (unconfirmed.length === list.members.length)
    throw new Error(
      `no other member confirms the removal of node ${id}: turn it off, and run the command again`,
    );
  const saved = await saveRevocation(removal);
  const headline = `Node ${id} was removed.${isStore ? " All etcd tokens are now invalid, so etcd clients must log in again." : ""}`;
  const state =
    unconfirmed.length === 0
      ? "All members have committed the removal."
      : describeUnconfirmed(unconfirmed, removal);
  return format([headline, state, ...saved, `What node ${id} still knows:`].join("\n"), steps);
}

function format(heading: string, steps: readonly string[]): string {
  return `${heading}\n${steps.map((step) => `- ${step}\n`).join("")}`;
}

/** A read-only certificate directory is no error, because the member has been removed regardless. */
async function saveRevocation({ member: { certificateId }, certs }: Removal): Promise<string[]> {
  if (certificateId === undefined || certs === undefined) return [];
  const file = join(certs, revocationListFile);
  const outcome = await addToRevocationList(certs, [certificateId]).then(
    () => `and was added to ${file}`,
    (error: unknown) => `but could not be added to ${file}: ${getErrorMessage(error)}`,
  );
  return [`Its certificate, ${certificateId}, is revoked, ${outcome}.`];
}

/**
 * Waits for the members that respond, and returns the IDs of those that are not known to have committed the removal.
 * Each is asked directly, because `list` may have come from the removed node.
 */
async function waitForCommit({ member, list, timeoutMs, fetchList }: Removal): Promise<number[]> {
  const deadline = performance.now() + timeoutMs;
  const revokedCertificates = member.certificateId === undefined ? [] : [member.certificateId];
  const confirms = async (other: ClusterMember): Promise<boolean> => {
    for (;;) {
      const own = await fetchList(other, { ...list, revokedCertificates }).catch(() => null);
      if (own?.reportedBy !== other.id) return false;
      // Check the index too: a node that has just restarted may report an old list, from before the member joined.
      if (own.index >= list.index && own.members.every(({ id }) => id !== member.id)) return true;
      if (performance.now() > deadline) return false;
      await sleep(pollMs);
    }
  };
  const confirmed = await Promise.all(list.members.map(confirms));
  return list.members.filter((_, at) => !confirmed[at]).map(({ id }) => id);
}

function describeUnconfirmed(
  ids: readonly number[],
  { member, acceptsPlaintext, usesSecret }: Removal,
): string {
  const remedies = [
    ...(member.certificateId === undefined ? [] : [`copy ${revocationListFile} to it`]),
    ...(acceptsPlaintext ? ["block the removed machine in its firewall"] : []),
    ...(usesSecret === true ? ["rotate the shared secret"] : []),
  ];
  return (
    `WARNING: the removal is not confirmed by ${formatNodes(ids)}. Until such a node has caught up, it still trusts ` +
    `node ${member.id}, which could overwrite its log. Before you start or reconnect it, make sure that node ` +
    `${member.id} is off, or ${remedies.join(" and ")}.`
  );
}
