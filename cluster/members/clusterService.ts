import { delay } from "../../lib/environment.js";
import { Cluster, type mprpc } from "../../proto/index.js";
import {
  nativeVersion,
  encodeMembers,
  getVoterIds,
  type Member,
  type MemberRole,
  type Members,
} from "../../raft/core/index.js";
import { NodeIdentity } from "../../raft/handshake/nodeHandshake.js";
import type { Raft } from "../../raft/raft.js";
import type { MprpcController } from "../../rpc/mprpcController.js";
import { RpcError, RpcStatus } from "../../rpc/status.js";
import { requireAdmin, type ReplicaParts } from "../replica/replicaParts.js";
import { notLeaderError, preconditionError, unavailable } from "../requestError.js";
import {
  addMember,
  promoteMember,
  removeMember,
  updateMember,
  type NewMember,
} from "./memberChanges.js";

type MemberList = mprpc.cluster.v1.MemberList.$Properties;

/** Polling interval while waiting for a change to commit. */
const pollMs = 2;
/** Maximum time that a request waits for an earlier membership change to complete. */
const maxEarlierChangeMs = 5_000;

const notAdmittedText =
  "the certificate belongs to a removed node: a new node needs its own certificate";

/** Indexed by the `Role` enum values in proto/cluster.proto. */
const roleNames: readonly MemberRole[] = ["voter", "learner", "leaving"];

/** Implements the `Cluster` service: see proto/cluster.proto. */
export class ClusterService extends Cluster {
  readonly #config: ReplicaParts;

  constructor(config: ReplicaParts) {
    super();
    this.#config = config;
  }

  override ListMembers(): MemberList {
    const { raft } = this.#config;
    if (!raft.isRunning) throw new RpcError(RpcStatus.UNAVAILABLE, "this node is starting");
    const { index, members, oldVoters, clusterId, generation, revokedCertificates } =
      raft.committedMembers;
    const isNewLeader = raft.getState().isLeader && !raft.hasSettledLeader;
    return {
      reported_by: raft.id,
      // Don't advertise a new leader yet: its member list and reachability data may be stale.
      leader: isNewLeader ? null : (raft.leaderId ?? null),
      index,
      members: members.map((member) => this.#describe(member)),
      old_voters: [...oldVoters],
      cluster_id: clusterId ?? "",
      generation: generation ?? 0,
      revoked_certificates: [...(revokedCertificates ?? [])],
    };
  }

  override GetLeaderView(): MemberList {
    return this.ListMembers();
  }

  override async AddMember(
    request: mprpc.cluster.v1.AddMemberRequest,
    controller: MprpcController,
  ): Promise<mprpc.cluster.v1.AddMemberReply.$Properties> {
    const { addresses, stays_learner, replaces } = request;
    const { principal } = controller.origin;
    // A node that claims no ID adds itself.
    const node = principal instanceof NodeIdentity && principal.member < 0 ? principal : undefined;
    if (node === undefined) await requireAdmin(this.#config, "AddMember", controller);
    const wanted: NewMember = {
      addresses,
      publicKey: node?.publicKey,
      certificateId: node?.certificateId,
      staysLearner: stays_learner,
      replaces: replaces ?? undefined,
    };
    let id!: number;
    const members = await this.change("AddMember", controller, (now) => {
      if (node?.isAdmitted === false)
        throw new RpcError(RpcStatus.UNAUTHENTICATED, notAdmittedText);
      const added = addMember(now, wanted);
      id = added.id;
      return added.next;
    });
    // The record contains the membership secrets, so send it only to a node that it lists. The node may have been
    // removed again since the change above.
    const record = this.#config.raft.committedMembers;
    const isMember = node && record.members.some(({ publicKey }) => publicKey === node.publicKey);
    return { id, members, ...(isMember && { record: encodeMembers(record) }) };
  }

  override async PromoteMember(
    { id }: mprpc.cluster.v1.PromoteMemberRequest,
    controller: MprpcController,
  ): Promise<MemberList> {
    await requireAdmin(this.#config, "PromoteMember", controller);
    return this.change("PromoteMember", controller, (now) => promoteMember(now, id));
  }

  override async UpdateMember(
    { id, addresses }: mprpc.cluster.v1.UpdateMemberRequest,
    controller: MprpcController,
  ): Promise<MemberList> {
    await requireAdmin(this.#config, "UpdateMember", controller);
    return this.change("UpdateMember", controller, (now) => updateMember(now, id, addresses));
  }

  override async RemoveMember(
    { id, force }: mprpc.cluster.v1.RemoveMemberRequest,
    controller: MprpcController,
  ): Promise<MemberList> {
    await requireAdmin(this.#config, "RemoveMember", controller);
    const isResponsive = (member: number): boolean => this.#isResponsive(member);
    await this.#waitForOtherVoters(id);
    return this.change("RemoveMember", controller, (now) =>
      removeMember(now, id, isResponsive, force),
    );
  }

  /**
   * Waits up to an election timeout for the other voters to respond, since a new leader has no reachability data yet.
   */
  async #waitForOtherVoters(id: number): Promise<void> {
    const { raft, environment } = this.#config;
    const until = environment.now() + raft.options.maxElectionTimeoutMs;
    const others = getVoterIds(raft.members).filter((voter) => voter !== id);
    const isDone = (): boolean => others.every((voter) => this.#isResponsive(voter));
    await this.#waitAsLeader(raft.term, () => isDone() || environment.now() > until);
  }

  /** Proposes the configuration returned by `planned`, and resolves once it is committed. Checks no permissions. */
  async change(
    method: string,
    controller: MprpcController,
    planned: (now: Members) => Members,
  ): Promise<MemberList> {
    const { raft, access, audit, environment } = this.#config;
    const { term, isLeader } = raft.getState();
    if (!isLeader) throw notLeaderError;
    const until = environment.now() + maxEarlierChangeMs;
    await this.#waitAsLeader(term, () => isSettled(raft) || environment.now() > until);
    const now = raft.members;
    const next = planned(now);
    // A retry must wait for the original request's entry to commit, because it could still be overwritten.
    const index = next === now ? now.index : raft.changeMembers(next);
    // A joining node retries after UNAVAILABLE, and treats other rejections as fatal.
    if (typeof index !== "number")
      throw index.isTemporary ? unavailable(index.message) : preconditionError(index.message);
    await this.#waitAsLeader(term, () => raft.committedMembers.index >= index);
    if (next === now) return this.ListMembers();
    const { name: user } = access.getUserForOrigin(controller.origin);
    const ids = next.members.map(({ id }) => id);
    const fields = { user, peer: controller.peer, method, members: ids, alarms: next.alarms };
    audit.changed(
      fields,
      next.alarms === now.alarms ? "cluster membership changed" : "alarms changed",
    );
    return this.ListMembers();
  }

  /** Polls until `isDone`. @throws RpcError if this node is no longer the leader in `term`. */
  async #waitAsLeader(term: number, isDone: () => boolean): Promise<void> {
    const { raft, environment } = this.#config;
    while (!isDone()) {
      await delay(environment, pollMs);
      const now = raft.getState();
      if (!now.isLeader || now.term !== term || !raft.isRunning)
        throw new RpcError(RpcStatus.UNAVAILABLE, "the leader has changed: retry the request");
    }
  }

  #isResponsive(id: number): boolean {
    const { raft } = this.#config;
    const follower = raft.status().followers.find((each) => each.id === id);
    return id === raft.id || (follower !== undefined && raft.isResponsive(follower));
  }

  #describe(member: Member): mprpc.cluster.v1.Member.$Properties {
    const { raft } = this.#config;
    const { lastLogIndex, followers } = raft.status();
    const matchIndex = followers.find(({ id }) => id === member.id)?.matchIndex ?? lastLogIndex;
    const { isLeader } = raft.getState();
    return {
      id: member.id,
      role: roleNames.indexOf(member.role),
      addresses: [...member.addresses],
      becomes_voter: member.becomesVoter === true,
      replaces: member.replaces ?? null,
      reachable: isLeader && this.#isResponsive(member.id),
      certificate_id: member.certificateId ?? "",
      behind: isLeader ? lastLogIndex - matchIndex : 0,
    };
  }
}

/**
 * Whether the leader can start a membership change: its commit index is current and no other change is in progress. A
 * new cluster must first commit its initial configuration, if its version supports that.
 */
function isSettled({ members, committedMembers, knownVersion, hasSettledLeader }: Raft): boolean {
  if (!hasSettledLeader) return false;
  if (members.index === 0) return knownVersion < nativeVersion;
  return members.oldVoters.length === 0 && members.index === committedMembers.index;
}
