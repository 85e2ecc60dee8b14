import { hasLeader } from "../../../cluster/replica/linearizableReads.js";
import { parseAddress } from "../../../lib/address.js";
import { performance, sleep } from "../../../lib/timers.js";
import { ClusterMethods, mprpc } from "../../../proto/index.js";
import type { MprpcController } from "../../../rpc/mprpcController.js";
import type { Backend } from "./backend.js";
import { toMemberId } from "./convert.js";
import { etcdError } from "./etcdErrors.js";
import type { etcdserverpb as pb } from "./gen/messages.js";
import { Cluster } from "./gen/services.js";

type Member = mprpc.cluster.v1.Member.$Properties;
type Members = Pick<mprpc.cluster.v1.MemberList.$Properties, "members">;
const { AddMember, ListMembers, PromoteMember, RemoveMember, UpdateMember } = ClusterMethods;
const { Role } = mprpc.cluster.v1.Member;
const roles = { voter: Role.VOTER, learner: Role.LEARNER, leaving: Role.LEAVING };

/** A learner that lags by more than this is not promoted yet. */
const maxPromotionLagEntries = 1_000;
/** Polling interval while waiting for a promotion to complete. */
const pollMs = 10;

/** Both functions take the `host:port` of a node's main port. */
export interface MemberUrls {
  readonly getPeerUrl: (address: string) => string;
  readonly getClientUrl: (address: string) => string;
}

/** Implements etcd's `Cluster` service. The leader authorizes and audits the changes. */
export class ClusterService extends Cluster {
  readonly #backend: Backend;
  readonly #urls: MemberUrls;

  constructor(backend: Backend, urls: MemberUrls) {
    super();
    this.#backend = backend;
    this.#urls = urls;
  }

  /**
   * Asks the leader, because only it knows which learners have started. Without a leader, falls back to this node's
   * member list, because that is when clients need the list most.
   */
  override async MemberList(_request: object, controller: MprpcController) {
    const { raft } = this.#backend;
    const list = hasLeader(raft)
      ? await this.#backend.callLeader(ListMembers, {}, controller).catch(() => null)
      : null;
    const members = raft.committedMembers.members.map(({ id, addresses, role }) => ({
      id,
      addresses: [...addresses],
      role: roles[role],
    }));
    return this.#toResponse(list ?? { members });
  }

  /** Registers a new member. The node itself then joins with `mprpc-raft server --join`. */
  override async MemberAdd(
    { peerURLs, isLearner }: pb.MemberAddRequest,
    controller: MprpcController,
  ) {
    const addresses = parsePeerUrls(peerURLs);
    requireUnused(addresses, await this.#list(controller));
    const request = { addresses, stays_learner: isLearner };
    const { id, members } = await this.#backend.callLeader(AddMember, request, controller);
    const response = this.#toResponse(members!);
    return { ...response, member: response.members.find(({ ID }) => ID === toMemberId(id))! };
  }

  override async MemberRemove({ ID }: pb.MemberRemoveRequest, controller: MprpcController) {
    const { member, others } = await this.#find(ID, controller);
    if (others.every(({ role }) => role !== Role.VOTER)) throw etcdError("lastVoter");
    return this.#toResponse(
      await this.#backend.callLeader(RemoveMember, { id: member.id! }, controller),
    );
  }

  /** Clients retry until the learner has caught up, and take success to mean that it votes. */
  override async MemberPromote({ ID }: pb.MemberPromoteRequest, controller: MprpcController) {
    const { member } = await this.#find(ID, controller);
    if (member.role !== Role.LEARNER) throw etcdError("notLearner");
    if (!member.reachable || member.behind! > maxPromotionLagEntries)
      throw etcdError("learnerNotReady");
    let list = await this.#backend.callLeader(PromoteMember, { id: member.id! }, controller);
    const untilMs = performance.now() + this.#backend.kvServer.options.requestTimeoutMs;
    while (list.members.some(({ id, role }) => id === member.id && role === Role.LEARNER)) {
      if (performance.now() > untilMs) throw etcdError("timeout");
      await sleep(pollMs);
      list = await this.#backend.callLeader(ListMembers, {}, controller);
    }
    return this.#toResponse(list);
  }

  override async MemberUpdate(
    { ID, peerURLs }: pb.MemberUpdateRequest,
    controller: MprpcController,
  ) {
    const addresses = parsePeerUrls(peerURLs);
    const { member, others } = await this.#find(ID, controller);
    requireUnused(addresses, others);
    const request = { id: member.id!, addresses };
    return this.#toResponse(await this.#backend.callLeader(UpdateMember, request, controller));
  }

  /**
   * Returns the current members, against which a change is checked first. etcd reports an error for a change that is
   * already in effect, whereas our leader accepts it so that it can be retried.
   */
  async #list(controller: MprpcController): Promise<Member[]> {
    return (await this.#backend.callLeader(ListMembers, {}, controller)).members.filter(isStaying);
  }

  async #find(memberId: bigint, controller: MprpcController) {
    const members = await this.#list(controller);
    const member = members.find(({ id }) => toMemberId(id!) === memberId);
    if (member === undefined) throw etcdError("memberNotFound");
    return { member, others: members.filter((other) => other !== member) };
  }

  #toResponse({ members }: Members) {
    const described = members!
      .filter(isStaying)
      .map(({ id, role, addresses, reachable }): pb.Member.$Properties => {
        const isLearner = role === Role.LEARNER;
        const peerURLs = addresses!.map(this.#urls.getPeerUrl);
        const member = { ID: toMemberId(id!), peerURLs, isLearner };
        // As in etcd, omit the client URLs of a member that has not started, so that clients don't connect to it.
        if (isLearner && reachable !== true) return member;
        return {
          ...member,
          name: `node${id}`,
          clientURLs: addresses!.map(this.#urls.getClientUrl),
        };
      });
    described.sort((a, b) => Number(a.ID! - b.ID!));
    return { header: this.#backend.header(0), members: described };
  }
}

/** etcd has no joint configurations, so a voter whose removal has been committed is no longer listed. */
const isStaying = ({ role }: Member): boolean => role !== Role.LEAVING;

function requireUnused(addresses: readonly string[], members: readonly Member[]): void {
  if (members.some((member) => member.addresses!.some((used) => addresses.includes(used))))
    throw etcdError("urlsExist");
}

/** @throws RpcError unless there is a URL, and each has the form `http(s)://host:port`. */
function parsePeerUrls(urls: readonly string[]): string[] {
  const addresses = urls.map((url) => /^https?:\/\/([^/]+)$/.exec(url)?.[1] ?? "");
  if (urls.length > 0 && addresses.every((address) => parseAddress(address) !== null))
    return addresses;
  throw etcdError("badUrls");
}
