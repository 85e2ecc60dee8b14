import { mprpc } from "../../proto/index.js";

/** One node in a `MemberList`. */
export interface ClusterMember {
  /** Member ID. IDs are never reused after a removal. */
  readonly id: number;
  /**
   * Voters count toward the quorum. Learners replicate all data but do not vote. A leaving member is a former voter
   * that is removed when the current membership change completes.
   */
  readonly role: "voter" | "learner" | "leaving";
  /** The `host:port` addresses at which the node can be reached. */
  readonly addresses: readonly string[];
  /** Whether this learner will be promoted once it has caught up. */
  readonly becomesVoter: boolean;
  /** ID of the voter that is removed when this learner is promoted. */
  readonly replaces: number | undefined;
  /** Whether the member has recently responded to the leader. Undefined unless the leader reported it. */
  readonly reachable: boolean | undefined;
  /** Replication lag, in log entries. Undefined unless the leader reported it. */
  readonly behind: number | undefined;
  /** The ID in the member's certificate, 32 hex digits. Undefined if it has none. */
  readonly certificateId: string | undefined;
}

/** One node's view of the cluster membership. */
export interface MemberList {
  /** ID of the responding node; -1 if it has no ID yet. */
  readonly reportedBy: number;
  /** The leader's ID; undefined if the node knows no leader. */
  readonly leader: number | undefined;
  /** Log index of this configuration; 0 for the initial members from the config file. Higher is newer. */
  readonly index: number;
  /** All voters and learners, sorted by ID. */
  readonly members: readonly ClusterMember[];
  /**
   * While the voters are being changed (joint consensus), the previous voters. A commit then needs a majority of both
   * the previous and the new voters. Otherwise empty.
   */
  readonly oldVoters: readonly number[];
  /** 32 hex digits. Undefined in C++-compatible mode, and until the cluster is bootstrapped. */
  readonly clusterId: string | undefined;
  /** Orders the restores of a cluster: a later one has a higher generation. 0 if it was never restored. */
  readonly generation: number;
  /** The certificate IDs of removed members. */
  readonly revokedCertificates: readonly string[];
}

const { Role } = mprpc.cluster.v1.Member;
const roles = new Map<mprpc.cluster.v1.Member.Role, ClusterMember["role"]>([
  [Role.VOTER, "voter"],
  [Role.LEARNER, "learner"],
  [Role.LEAVING, "leaving"],
]);

export function readMembers(sent: mprpc.cluster.v1.MemberList.$Properties): MemberList {
  const list = mprpc.cluster.v1.MemberList.create(sent);
  const leader = list.leader ?? undefined;
  const isLeader = leader === list.reported_by;
  const members = list.members.map((member): ClusterMember => {
    return {
      id: member.id,
      role: roles.get(member.role) ?? "learner",
      addresses: member.addresses,
      becomesVoter: member.becomes_voter,
      replaces: member.replaces ?? undefined,
      reachable: isLeader ? member.reachable : undefined,
      behind: isLeader ? member.behind : undefined,
      certificateId: member.certificate_id || undefined,
    };
  });
  return {
    reportedBy: list.reported_by,
    leader,
    index: list.index,
    members: members.sort((a, b) => a.id - b.id),
    oldVoters: list.old_voters,
    clusterId: list.cluster_id || undefined,
    generation: list.generation,
    revokedCertificates: list.revoked_certificates,
  };
}

export function isFromLeader({ leader, reportedBy }: MemberList): boolean {
  return leader === reportedBy;
}
