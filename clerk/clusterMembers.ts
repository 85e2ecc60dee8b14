/** `clerk.members`: lists and changes cluster membership. */

import { formatInvalidAddress, parseAddress } from "../lib/address.js";
import type { OptionNames } from "../lib/optionNames.js";
import { ClusterMethods, type mprpc } from "../proto/index.js";
import { Outcome } from "../proto/keyValue.js";
import type { MethodDescriptor } from "../rpc/service.js";
import { RpcStatus } from "../rpc/status.js";
import { callOptionNames, type CallOptions, type Request } from "./calls/call.js";
import type { Calls, RunOptions } from "./calls/calls.js";
import { checkInteger, checkOptions } from "./checks.js";
import { invalidArgument } from "./clerkError.js";
import type { Endpoint } from "./connection/endpoint.js";
import {
  isFromLeader,
  readMembers,
  type ClusterMember,
  type MemberList,
} from "./connection/memberList.js";
import { unsent, type AttemptFailure, type NodeReply } from "./connection/serverNode.js";

/** Added to the attempt timeout, because the leader may first wait for a previous membership change. */
const maxChangeMs = 10_000;

/** Statuses with which a node permanently rejects a membership change. */
const rejections = new Set<RpcStatus>([
  RpcStatus.INVALID_ARGUMENT,
  RpcStatus.NOT_FOUND,
  RpcStatus.FAILED_PRECONDITION,
]);

const unsupported: AttemptFailure = {
  status: RpcStatus.FAILED_PRECONDITION,
  text: "a C++ node does not support this",
  sent: false,
};

/** Options of `ClusterMembers.add`. */
export interface AddOptions extends CallOptions {
  /** Keep the new node a learner until it is promoted. Default: it becomes a voter once it has caught up. */
  readonly learner?: boolean | undefined;
}

const addOptionNames: OptionNames<AddOptions> = { learner: "boolean", ...callOptionNames };

/** Options of `ClusterMembers.remove`. */
export interface RemoveOptions extends CallOptions {
  /** Remove the member even if the remaining reachable voters would not form a quorum. Default: false. */
  readonly force?: boolean | undefined;
}

const removeOptionNames: OptionNames<RemoveOptions> = { force: "boolean", ...callOptionNames };

/**
 * Cluster membership API. Changes require administrator permissions and are idempotent. They fail with REJECTED if the
 * leader rejects them, for example because quorum would be lost. A change is complete when `list` shows no member with
 * the role `leaving` or with `becomesVoter` set.
 */
export class ClusterMembers {
  readonly #calls: Calls;

  /** @internal */
  constructor(calls: Calls) {
    this.#calls = calls;
  }

  /**
   * Returns the cluster ID and the leader's member list or, if there is no leader, the newest list among the reachable
   * nodes.
   */
  async list(options?: CallOptions): Promise<MemberList> {
    checkOptions("members.list", options, callOptionNames);
    const calls = this.#calls;
    const shared = calls.withSharedDeadline(options);
    const fetch = async (method: typeof ClusterMethods.ListMembers, how: RunOptions) =>
      this.#read(await callMethod(calls, method, {}, how, false));
    const getStepMs = (): number => Math.min(calls.options.attemptTimeoutMs, shared.timeoutMs / 2);
    let source!: Endpoint;
    const own = await fetch(ClusterMethods.ListMembers, {
      ...shared,
      onAttempt: (it) => (source = it),
    });
    calls.router.learn(source, own);
    if (isFromLeader(own)) return own;
    if (own.leader !== undefined) {
      const forwarded = await fetch(ClusterMethods.GetLeaderView, {
        ...shared,
        timeoutMs: getStepMs(),
      }).catch(() => own);
      if (isFromLeader(forwarded)) return forwarded;
    }
    const lists = await calls.router.survey(getStepMs(), isFromLeader);
    return lists.find(isFromLeader) ?? withoutLeader(lists.length > 0 ? lists : [own]);
  }

  /**
   * Adds a member, which may join later from one of these addresses. It does not count toward the quorum until it has
   * caught up, so this is safe even if the node never starts.
   */
  async add(
    addresses: string | readonly string[],
    options: AddOptions = {},
  ): Promise<ClusterMember> {
    checkOptions("members.add", options, addOptionNames);
    const { learner = false } = options;
    return await this.#add(addresses, { stays_learner: learner }, options);
  }

  /** Promotes a learner to voter once it has caught up. */
  async promote(id: number, options?: CallOptions): Promise<MemberList> {
    checkOptions("members.promote", options, callOptionNames);
    checkInteger(id, 0, "the node ID");
    return this.#read(await callMethod(this.#calls, ClusterMethods.PromoteMember, { id }, options));
  }

  /**
   * Removes a voter or a learner permanently. A removed voter has the role `leaving` until the change completes.
   * @throws ClerkError REJECTED if the remaining reachable voters would not form a quorum, unless `force` is set.
   */
  async remove(id: number, options: RemoveOptions = {}): Promise<MemberList> {
    checkOptions("members.remove", options, removeOptionNames);
    // Validate the ID, because a missing one would be encoded as node 0.
    checkInteger(id, 0, "the node ID");
    const { force = false } = options;
    return this.#read(
      await callMethod(this.#calls, ClusterMethods.RemoveMember, { id, force }, options),
    );
  }

  /**
   * Atomically replaces member `id` with another node, once that node has caught up.
   * @param by the ID of a learner, or the addresses of a new node as for `add`.
   */
  async replace(
    id: number,
    by: number | string | readonly string[],
    options?: CallOptions,
  ): Promise<ClusterMember> {
    checkOptions("members.replace", options, callOptionNames);
    checkInteger(id, 0, "the node ID");
    const shared = this.#calls.withSharedDeadline(options);
    const addresses = typeof by === "number" ? await this.#learnerAddresses(by, id, shared) : by;
    return await this.#add(addresses, { replaces: id }, shared);
  }

  async #learnerAddresses(
    id: number,
    replaced: number,
    options: CallOptions,
  ): Promise<readonly string[]> {
    // Reject self-replacement, which the cluster would treat as adding a new member that never starts.
    if (id === replaced)
      throw invalidArgument(
        `node ${id} can't replace itself: specify a learner or the address of a new node`,
      );
    const { members } = await this.list(options);
    const member = members.find((each) => each.id === id);
    if (member !== undefined) return member.addresses;
    throw invalidArgument(`node ${id} is not a member of the cluster`);
  }

  async #add(
    provided: string | readonly string[],
    request: mprpc.cluster.v1.AddMemberRequest.$Properties,
    options: CallOptions | undefined,
  ): Promise<ClusterMember> {
    const addresses = [provided].flat().map(checkAddress);
    const { id, members } = await callMethod(
      this.#calls,
      ClusterMethods.AddMember,
      { ...request, addresses },
      options,
    );
    return this.#read(members!).members.find((member) => member.id === id)!;
  }

  /** The leader's list can be newer than any that the Clerk has polled. A node that it shows as removed loses trust at once. */
  #read(reply: mprpc.cluster.v1.MemberList.$Properties): MemberList {
    const list = readMembers(reply);
    this.#calls.view.cluster.learnRevocations(list);
    return list;
  }
}

/** Calls an idempotent method of an administrative service, at any node. */
export async function callMethod<Message, Reply>(
  calls: Calls,
  method: MethodDescriptor<Message, Reply>,
  message: Message,
  options?: RunOptions,
  isWrite = true,
): Promise<Reply> {
  const send: Request<NodeReply & { reply: Reply }>["send"] = (node, timeoutMs, done) =>
    node.call?.(method, message, timeoutMs + (isWrite ? maxChangeMs : 0), (reply, failure) => {
      if (reply !== null) done({ outcome: Outcome.ok, leader: 0, reply }, null);
      else
        done(null, rejections.has(failure!.status) ? { ...failure!, reason: "rejected" } : failure);
    }) ?? unsent(done, null, unsupported);
  return (await calls.run({ name: method.name, bytes: 0, isWrite, send }, options)).reply;
}

function withoutLeader(lists: readonly MemberList[]): MemberList {
  const newest = lists.toSorted((a, b) => b.index - a.index)[0]!;
  const up = new Set(lists.map(({ reportedBy }) => reportedBy));
  const members = newest.members.map((member) => ({ ...member, reachable: up.has(member.id) }));
  return { ...newest, leader: undefined, members };
}

function checkAddress(address: string): string {
  if (parseAddress(address) !== null) return address;
  throw invalidArgument(`invalid address ${formatInvalidAddress(address)}: expected HOST:PORT`);
}
