import { parseAddress } from "../../../lib/address.js";
import { ClusterMethods, mprpc } from "../../../proto/index.js";
import type { MprpcController } from "../../../rpc/mprpcController.js";
import { hasLeader } from "../../../cluster/replica/linearizableReads.js";
import type { Backend } from "./backend.js";
import { toMemberId } from "./convert.js";
import { etcdError, unsupported } from "./errors.js";
import type { etcdserverpb as pb } from "./gen/messages.js";
import { Cluster } from "./gen/services.js";

type Members = Pick<mprpc.cluster.v1.MemberList.$Properties, "members">;
const { AddMember, ListMembers, PromoteMember, RemoveMember } = ClusterMethods;
const { Role } = mprpc.cluster.v1.Member;

/** Implements etcd's `Cluster` service. The leader authorizes and audits the changes. */
export class ClusterService extends Cluster {
  readonly #backend: Backend;
  readonly #getClientUrl: (address: string) => string;

  /** @param getClientUrl maps a node's peer address to the URL of its etcd port. */
  constructor(backend: Backend, getClientUrl: (address: string) => string) {
    super();
    this.#backend = backend;
    this.#getClientUrl = getClientUrl;
  }

  /** Only the leader knows which learners have started, but clients need the list most when there is none. */
  override async MemberList(_request: object, controller: MprpcController) {
    const { raft } = this.#backend;
    const list = hasLeader(raft)
      ? await this.#backend.callLeader(ListMembers, {}, controller).catch(() => null)
      : null;
    const members = raft.committedMembers.members.map(({ id, addresses, role }) => ({
      id,
      addresses: [...addresses],
      role: role === "learner" ? Role.LEARNER : Role.VOTER,
    }));
    return this.#toResponse(list ?? { members });
  }

  /** Registers a new member. The node itself then joins with `mprpc server --join`. */
  override async MemberAdd(
    { peerURLs, isLearner }: pb.MemberAddRequest,
    controller: MprpcController,
  ) {
    if (peerURLs.length === 0) throw etcdError("badUrls");
    const request = { addresses: peerURLs.map(parsePeerUrl), stays_learner: isLearner };
    const { id, members } = await this.#backend.callLeader(AddMember, request, controller);
    const response = this.#toResponse(members!);
    return { ...response, member: response.members.find(({ ID }) => ID === toMemberId(id))! };
  }

  override async MemberRemove({ ID }: pb.MemberRemoveRequest, controller: MprpcController) {
    const id = await this.#findNode(ID, controller);
    return this.#toResponse(await this.#backend.callLeader(RemoveMember, { id }, controller));
  }

  override async MemberPromote({ ID }: pb.MemberPromoteRequest, controller: MprpcController) {
    const id = await this.#findNode(ID, controller);
    return this.#toResponse(await this.#backend.callLeader(PromoteMember, { id }, controller));
  }

  override MemberUpdate(): never {
    throw unsupported("MemberUpdate; nodes announce their address changes automatically");
  }

  /** The leader accepts the removal of a former member, so that it can be retried. etcd reports an error. */
  async #findNode(memberId: bigint, controller: MprpcController): Promise<number> {
    const { members } = await this.#backend.callLeader(ListMembers, {}, controller);
    const found = members.find(({ id }) => toMemberId(id!) === memberId);
    if (found === undefined) throw etcdError("memberNotFound");
    return found.id!;
  }

  #toResponse({ members }: Members) {
    const described = members!.map(({ id, role, addresses, reachable }): pb.Member.$Properties => {
      const isLearner = role === Role.LEARNER;
      const peerURLs = addresses!.map((address) => `http://${address}`);
      const member = { ID: toMemberId(id!), peerURLs, isLearner };
      // As in etcd, omit the client URLs of a member that has not started, so that clients don't connect to it.
      if (isLearner && reachable !== true) return member;
      return { ...member, name: `node${id}`, clientURLs: addresses!.map(this.#getClientUrl) };
    });
    described.sort((a, b) => Number(a.ID! - b.ID!));
    return { header: this.#backend.header(0), members: described };
  }
}

/** @throws RpcError unless the URL has the form `http(s)://host:port`. */
function parsePeerUrl(url: string): string {
  const [, address = ""] = /^https?:\/\/([^/]+)$/.exec(url) ?? [];
  if (parseAddress(address) === null) throw etcdError("badUrls");
  return address;
}
