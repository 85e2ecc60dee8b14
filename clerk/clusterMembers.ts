/** `clerk.members`: lists and changes cluster membership. */
import { parseAddress } from "../lib/address.js";
import type { OptionNames } from "../lib/optionNames.js";
import { ClusterMethods, type mprpc } from "../proto/index.js";
import { Outcome } from "../proto/keyValue.js";
import type { MethodDescriptor } from "../rpc/service.js";
import { RpcStatus } from "../rpc/status.js";
import { callOptionNames, Call, type CallOptions } from "./calls/call.js";
import { checkTimeout, type Calls } from "./calls/calls.js";
import { readMembers, type ClusterMember, type MemberList } from "./calls/memberList.js";
import type { KnownNode } from "./calls/nodeTable.js";
import { getRemedy } from "./calls/outcome.js";
import type { Attempt, AttemptFailure, ServerNode, NodeReply } from "./calls/serverNode.js";
import {
  checkInteger,
  checkOptions,
  ClerkError,
  invalidArgument,
  type ClerkErrorCode,
} from "./clerkError.js";

/** Added to the attempt timeout, because the leader may first wait for a previous membership change. */
const maxChangeMs = 10_000;

/** Statuses with which a node permanently rejects a membership change. */
const permanentErrors: ReadonlyMap<RpcStatus, ClerkErrorCode> = new Map([
  [RpcStatus.INVALID_ARGUMENT, "REJECTED"],
  [RpcStatus.NOT_FOUND, "REJECTED"],
  [RpcStatus.FAILED_PRECONDITION, "REJECTED"],
]);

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

const listOptionNames: OptionNames<Pick<CallOptions, "timeoutMs">> = { timeoutMs: true };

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
  async list(options: Pick<CallOptions, "timeoutMs"> = {}): Promise<MemberList> {
    checkOptions("members.list", options, listOptionNames);
    const { table, options: defaults } = this.#calls;
    const timeoutMs = checkTimeout(options.timeoutMs ?? defaults.attemptTimeoutMs);
    const queried = new Set<KnownNode>();
    const requests: Promise<MemberList>[] = [];
    for (;;) {
      // Responses may reveal additional members, so loop until all have been queried.
      const nodes = table.all.filter((node) => !queried.has(node));
      if (nodes.length === 0)
        return withoutLeader(await Promise.allSettled(requests), table.cluster.id);
      for (const node of nodes) {
        queried.add(node);
        requests.push(this.#queryNode(node, timeoutMs));
      }
      const leader = await Promise.any(requests.map(requireLeader)).catch(() => null);
      if (leader !== null) return leader;
    }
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
    return this.#add(addresses, { stays_learner: learner }, options);
  }

  /** Promotes a learner to voter once it has caught up. */
  async promote(id: number, options?: CallOptions): Promise<MemberList> {
    checkOptions("members.promote", options, callOptionNames);
    checkInteger(id, 0, "the node ID");
    return this.#change(ClusterMethods.PromoteMember, () => ({ id }), readMembers, options);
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
    return this.#change(ClusterMethods.RemoveMember, () => ({ id, force }), readMembers, options);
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
    const addresses = typeof by === "number" ? await this.#learnerAddresses(by, id) : by;
    return this.#add(addresses, { replaces: id }, options);
  }

  async #learnerAddresses(id: number, replaced: number): Promise<readonly string[]> {
    // Reject self-replacement, which the cluster would treat as adding a new member that never starts.
    if (id === replaced)
      throw invalidArgument(
        `node ${id} can't replace itself: specify a learner or the address of a new node`,
      );
    const { members } = await this.list();
    const member = members.find((each) => each.id === id);
    if (member !== undefined) return member.addresses;
    throw invalidArgument(`node ${id} is not a member of the cluster`);
  }

  #add(
    provided: string | readonly string[],
    request: mprpc.cluster.v1.AddMemberRequest.$Properties,
    options: CallOptions | undefined,
  ): Promise<ClusterMember> {
    const addresses = typeof provided === "string" ? [provided] : [...provided];
    return this.#change(
      ClusterMethods.AddMember,
      () => ({ ...request, addresses: addresses.map(checkAddress) }),
      ({ id, members }) => readMembers(members!).members.find((member) => member.id === id)!,
      options,
    );
  }

  #change<Request, Reply, Result>(
    method: MethodDescriptor<Request, Reply>,
    request: () => Request,
    toResult: (reply: Reply) => Result,
    options: CallOptions | undefined,
  ): Promise<Result> {
    return this.#calls.run(() => {
      if (this.#calls.leader.stub.call === undefined) throw notSupported();
      return new ChangeCall(method, request(), toResult, options);
    });
  }

  #queryNode(node: KnownNode, timeoutMs: number): Promise<MemberList> {
    const { stub } = node;
    return new Promise((resolve, reject) => {
      if (this.#calls.closing.aborted) throw new ClerkError("CLOSED", "failed to list members");
      if (stub.call === undefined || stub.protocolVersion === 1) throw notSupported();
      stub.call(ClusterMethods.ListMembers, {}, timeoutMs, (reply, failure) => {
        if (reply === null) return reject(toClerkError(stub, failure!));
        const members = readMembers(reply);
        const problem = this.#calls.table.cluster.checkList(members, node);
        if (problem !== null) {
          const { reason, message: text } = problem;
          return reject(
            toClerkError(stub, { status: RpcStatus.UNAVAILABLE, reason, text, sent: true }),
          );
        }
        this.#calls.updateMembers(node, members);
        resolve(members);
      });
    });
  }
}

/** `reply` is null if the node rejected the change. */
interface ChangeReply<Reply> extends NodeReply {
  readonly reply: Reply | null;
  readonly rejection: ClerkError | null;
}

/** An idempotent change request, retried across nodes until it reaches the leader. */
export class ChangeCall<Request, Reply, Result> extends Call<Result> {
  readonly #method: MethodDescriptor<Request, Reply>;
  readonly #request: Request;

  constructor(
    method: MethodDescriptor<Request, Reply>,
    request: Request,
    toResult: (reply: Reply) => Result,
    options: CallOptions | undefined,
  ) {
    const read = ({ reply, rejection }: ChangeReply<Reply>): Result => {
      if (reply === null) throw rejection!;
      return toResult(reply);
    };
    super(method.name, 0, read, options);
    this.#method = method;
    this.#request = request;
  }

  /** Needs no session, because the change is idempotent. */
  override get isWrite(): boolean {
    return false;
  }

  override get mayHaveHappened(): boolean {
    return this.ambiguous || this.attempt?.sent === true;
  }

  override send(node: ServerNode, timeoutMs: number): Attempt {
    const done = this.done!;
    return node.call!(this.#method, this.#request, timeoutMs + maxChangeMs, (reply, failure) => {
      const code = failure === null ? undefined : permanentErrors.get(failure.status);
      if (reply === null && code === undefined) return done(null, failure);
      const rejection = code === undefined ? null : new ClerkError(code, failure!.text);
      const response: ChangeReply<Reply> = { outcome: Outcome.ok, leader: 0, reply, rejection };
      return done(response, null);
    });
  }
}

async function requireLeader(response: Promise<MemberList>): Promise<MemberList> {
  const members = await response;
  if (members.leader === members.reportedBy) return members;
  throw new Error("this node is not the leader");
}

/** Returns the newest member list of the cluster. @throws ClerkError if none of its nodes responded. */
function withoutLeader(
  responses: readonly PromiseSettledResult<MemberList>[],
  clusterId: string | undefined,
): MemberList {
  const provided = responses
    .flatMap((each) => (each.status === "fulfilled" ? each.value : []))
    .filter((list) => list.clusterId === clusterId);
  const [newest] = provided.sort((a, b) => b.index - a.index);
  if (newest === undefined) {
    const errors = responses.flatMap((each) =>
      each.status === "rejected" ? (each.reason as ClerkError) : [],
    );
    const error = errors.find(({ code }) => code === "WRONG_CLUSTER") ?? errors[0];
    throw error ?? new ClerkError("UNREACHABLE", `no node of cluster ${clusterId} responded`);
  }
  const up = new Set(provided.map(({ reportedBy }) => reportedBy));
  const members = newest.members.map((member) => ({ ...member, reachable: up.has(member.id) }));
  return { ...newest, leader: undefined, members };
}

function checkAddress(address: string): string {
  if (parseAddress(address) !== null) return address;
  throw invalidArgument(`invalid address ${address}: expected HOST:PORT`);
}

function toClerkError({ address }: ServerNode, failure: AttemptFailure): ClerkError {
  const remedy = failure.reason === "wrongCluster" ? "WRONG_CLUSTER" : getRemedy(failure);
  const code = remedy === "nextNode" || remedy === "wait" ? "UNREACHABLE" : remedy;
  return new ClerkError(code, `${address}: ${failure.text}`);
}

function notSupported(): ClerkError {
  return new ClerkError("NOT_SUPPORTED", "this cluster does not support membership changes");
}
