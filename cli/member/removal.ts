/** What is left to do after a member has been removed. See "Limits" in docs/reference/threat-model.md. */
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { ClusterMember, MemberList } from "../../clerk/calls/members.js";
import type { Clerk, NodeStatus } from "../../clerk/clerk.js";
import { formatNodes } from "../../kvserver/admin/availability.js";
import { getErrorMessage } from "../../lib/errors.js";
import { revocationListFile } from "../../rpc/tls/revocationList.js";
import { addToRevocationList } from "../cert/identityDirectory.js";

const pollMs = 100;

export interface Removal {
  readonly member: ClusterMember;
  /** The member list after the change. It still has `member` if its replacement has not started yet. */
  readonly list: MemberList;
  /** The caller's certificate directory. */
  readonly certs: string | undefined;
  /** Whether the cluster accepts unencrypted connections, which the cluster key admits. */
  readonly usesClusterKey: boolean;
  readonly timeoutMs: number;
}

/** Waits for the other members to commit the removal, revokes the certificate locally, and returns the text to print. */
export async function finishRemoval(clerk: Clerk, removal: Removal): Promise<string> {
  const { member, list } = removal;
  const { id, certificateId } = member;
  const steps = [
    "Its disk has a copy of all data and all password hashes, and it has seen the passwords and tokens of the users " +
      "who logged in to it. If the machine may be compromised, change these and any secrets in the data.",
  ];
  if (removal.usesClusterKey)
    steps.push(
      "It has the cluster key, with which it can join again as a new member. To prevent that, rotate the key: the " +
        "key file describes how.",
    );
  if (certificateId !== undefined)
    steps.push(
      `A client or a wiped node that does not know of the removal still trusts its certificate. Run "mprpc cert ` +
        `revoke DIR ${certificateId}" on the CA's directory, and copy ${revocationListFile} to all nodes and clients.`,
    );
  if (list.members.some((each) => each.id === id))
    return format(`Node ${id} remains a member until its replacement has caught up. Then:`, steps);

  const saved = await saveRevocation(removal);
  const unconfirmed = await waitForCommit(clerk, removal);
  const headline = `Node ${id} was removed. All etcd tokens are now invalid, so etcd clients must log in again.`;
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

/** Waits for the members that respond, and returns the IDs of those that are not known to have committed `list`. */
async function waitForCommit(clerk: Clerk, { list, timeoutMs }: Removal): Promise<number[]> {
  const deadline = performance.now() + timeoutMs;
  const pending = new Set(list.members.map(({ id }) => id));
  for (;;) {
    const nodes = await clerk.status();
    const isMember = ({ id, status }: NodeStatus): boolean =>
      status?.NodeId === id && status.ClusterId === (list.clusterId ?? "");
    const responding = nodes.filter(isMember);
    for (const { id, status } of responding)
      if (status!.CommitIndex >= list.index) pending.delete(id);
    const isWaiting = responding.some(({ id }) => pending.has(id));
    if (!isWaiting || performance.now() > deadline) return [...pending];
    await sleep(pollMs);
  }
}

function describeUnconfirmed(ids: readonly number[], { member, usesClusterKey }: Removal): string {
  const remedies = [
    ...(member.certificateId === undefined ? [] : [`copy ${revocationListFile} to it`]),
    ...(usesClusterKey ? ["rotate its cluster key"] : []),
  ];
  return (
    `WARNING: the removal is not confirmed by ${formatNodes(ids)}. Until such a node has caught up, it still trusts ` +
    `node ${member.id}, which could overwrite its log. Before you start or reconnect it, make sure that node ` +
    `${member.id} is off, or ${remedies.join(" and ")}.`
  );
}
