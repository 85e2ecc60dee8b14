/** `clerk.members`: which nodes the cluster has, and how they change. */
import { parseAddress } from "../lib/address.js";
import type { OptionNames } from "../lib/optionNames.js";
import { ClusterMethods, type mprpc } from "../proto/index.js";
import { Outcome } from "../proto/keyValue.js";
import type { MethodDescriptor } from "../rpc/api/service.js";
import { RpcStatus } from "../rpc/api/status.js";
import { callOptionNames, Call, type CallOptions, type NodeReply } from "./calls/call.js";
import { checkTimeout, type Calls } from "./calls/calls.js";
import { readMembers, type Member, type Members } from "./calls/members.js";
import type { KnownNode } from "./calls/nodeTable.js";
import { remedyFor } from "./calls/outcome.js";
import type { Attempt, AttemptFailure, ServerNode } from "./calls/serverNode.js";
import { checkOptions, checkWhole, ClerkError, type ClerkErrorCode } from "./errors.js";

/** Longer than the leader waits for an earlier change to complete. */
const maxChangeMs = 10_000;

/** With one of these statuses a node refuses a change for good. */
const refusals: ReadonlyMap<RpcStatus, ClerkErrorCode> = new Map([
  [RpcStatus.INVALID_ARGUMENT, "REJECTED"],
  [RpcStatus.NOT_FOUND, "REJECTED"],
  [RpcStatus.FAILED_PRECONDITION, "REJECTED"],
  [RpcStatus.UNIMPLEMENTED, "NOT_SUPPORTED"],
]);

export interface AddOptions extends CallOptions {
  /** The new node stays a learner until it is promoted. Default: it becomes a voter when it has caught up. */
  readonly learner?: boolean | undefined;
}

const addOptionNames: OptionNames<AddOptions> = { learner: "boolean", ...callOptionNames };

export interface RemoveOptions extends CallOptions {
  /** Remove the member even if the cluster stops then, because too few of the others answer. */
  readonly force?: boolean | undefined;
}

const removeOptionNames: OptionNames<RemoveOptions> = { force: "boolean", ...callOptionNames };

const listOptionNames: OptionNames<Pick<CallOptions, "timeoutMs">> = { timeoutMs: true };

/**
 * The members of the cluster. Only administrators may change them. Each change may be repeated safely, and fails
 * with REJECTED if the leader refuses it, for example because the cluster would stop. It is complete when no member
 * is `leaving` or `becomesVoter` any more: `list` shows that.
 */
export class ClusterMembers {
  readonly #calls: Calls;

  /** Applications use `Clerk.members`. */
  constructor(calls: Calls) {
    this.#calls = calls;
  }

  /** As the leader sees them. If no node leads, as the nodes that answer see them. */
  async list(options: Pick<CallOptions, "timeoutMs"> = {}): Promise<Members> {
    checkOptions("members.list", options, listOptionNames);
    const { table, options: defaults } = this.#calls;
    const timeoutMs = checkTimeout(options.timeoutMs ?? defaults.attemptTimeoutMs);
    const asked = new Set<KnownNode>();
    const questions: Promise<Members>[] = [];
    for (;;) {
      // The answers may name members that the Clerk did not know before.
      const nodes = table.all.filter((node) => !asked.has(node));
      if (nodes.length === 0) return withoutLeader(await Promise.allSettled(questions));
      for (const node of nodes) {
        asked.add(node);
        questions.push(this.#ask(node, timeoutMs));
      }
      const leader = await Promise.any(questions.map(mustLead)).catch(() => null);
      if (leader !== null) return leader;
    }
  }

  /**
   * Adds a new node, or keeps a place for one that will join from one of these addresses. The node counts for no
   * majority until it has caught up, so this is safe even if it never starts.
   */
  async add(addresses: string | readonly string[], options: AddOptions = {}): Promise<Member> {
    checkOptions("members.add", options, addOptionNames);
    const { learner = false } = options;
    return this.#add(addresses, { stays_learner: learner }, options);
  }

  /** Makes a voter of a learner, as soon as it has caught up. */
  async promote(id: number, options?: CallOptions): Promise<Members> {
    checkOptions("members.promote", options, callOptionNames);
    checkWhole(id, 0, "the node id");
    return this.#change(ClusterMethods.PromoteMember, () => ({ id }), readMembers, options);
  }

  async remove(id: number, options: RemoveOptions = {}): Promise<Members> {
    checkOptions("members.remove", options, removeOptionNames);
    // On the wire, a missing id would mean node 0.
    checkWhole(id, 0, "the node id");
    const { force = false } = options;
    return this.#change(ClusterMethods.RemoveMember, () => ({ id, force }), readMembers, options);
  }

  /**
   * Lets another node take the place of member `id` in one step, as soon as it has caught up.
   * @param by the id of a learner, or the addresses of a new node as for `add`.
   */
  async replace(
    id: number,
    by: number | string | readonly string[],
    options?: CallOptions,
  ): Promise<Member> {
    checkOptions("members.replace", options, callOptionNames);
    checkWhole(id, 0, "the node id");
    const addresses = typeof by === "number" ? await this.#learnerAddresses(by, id) : by;
    return this.#add(addresses, { replaces: id + 1 }, options);
  }

  async #learnerAddresses(id: number, replaced: number): Promise<readonly string[]> {
    // The cluster would take the addresses for those of a new node, and add a member that never starts.
    if (id === replaced)
      throw new ClerkError(
        "INVALID_ARGUMENT",
        `node ${id} can't replace itself: name a learner, or the address of a new node`,
      );
    const { members } = await this.list();
    const member = members.find((each) => each.id === id);
    if (member !== undefined) return member.addresses;
    throw new ClerkError("INVALID_ARGUMENT", `there is no node ${id}`);
  }

  #add(
    given: string | readonly string[],
    request: mprpc.cluster.v1.AddMemberRequest.$Properties,
    options: CallOptions | undefined,
  ): Promise<Member> {
    const addresses = typeof given === "string" ? [given] : [...given];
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
    resultOf: (reply: Reply) => Result,
    options: CallOptions | undefined,
  ): Promise<Result> {
    return this.#calls.run(() => {
      if (this.#calls.leader.stub.call === undefined) throw notSupported();
      return new ChangeCall(method, request(), resultOf, options);
    });
  }

  #ask(node: KnownNode, timeoutMs: number): Promise<Members> {
    const { stub } = node;
    return new Promise((resolve, reject) => {
      if (this.#calls.closing.aborted) throw new ClerkError("CLOSED", "the members are unknown");
      if (stub.call === undefined || stub.revision === 1) throw notSupported();
      stub.call(ClusterMethods.ListMembers, {}, timeoutMs, (reply, failure) => {
        if (reply === null) return reject(failureOf(stub, failure!));
        const members = readMembers(reply);
        this.#calls.named(node, members);
        resolve(members);
      });
    });
  }
}

/** `reply` is null when the node has refused the change. */
export interface ChangeReply<Reply> extends NodeReply {
  readonly reply: Reply | null;
  readonly refusal: ClerkError | null;
}

/** A change, which is sent to one node after another until the leader answers. It must be safe to repeat. */
export class ChangeCall<Request, Reply, Result> extends Call<Result> {
  readonly #method: MethodDescriptor<Request, Reply>;
  readonly #request: Request;

  constructor(
    method: MethodDescriptor<Request, Reply>,
    request: Request,
    resultOf: (reply: Reply) => Result,
    options: CallOptions | undefined,
  ) {
    const read = ({ reply, refusal }: ChangeReply<Reply>): Result => {
      if (reply === null) throw refusal!;
      return resultOf(reply);
    };
    super(method.name, 0, read, options);
    this.#method = method;
    this.#request = request;
  }

  /** It needs no session, because a repetition changes nothing. */
  override get isWrite(): boolean {
    return false;
  }

  override get mayHaveHappened(): boolean {
    return this.ambiguous || this.attempt?.sent === true;
  }

  override send(node: ServerNode, timeoutMs: number): Attempt {
    const done = this.done!;
    return node.call!(this.#method, this.#request, timeoutMs + maxChangeMs, (reply, failure) => {
      const code = failure === null ? undefined : refusals.get(failure.status);
      if (reply === null && code === undefined) return done(null, failure);
      const refusal = code === undefined ? null : new ClerkError(code, failure!.text);
      const answer: ChangeReply<Reply> = { outcome: Outcome.ok, leader: 0, reply, refusal };
      return done(answer, null);
    });
  }
}

async function mustLead(answer: Promise<Members>): Promise<Members> {
  const members = await answer;
  if (members.leader === members.answeredBy) return members;
  throw new Error("this node does not lead");
}

/** The newest of the answers. @throws the first error if there is no answer. */
function withoutLeader(answers: readonly PromiseSettledResult<Members>[]): Members {
  const given = answers.flatMap((each) => (each.status === "fulfilled" ? each.value : []));
  const [newest] = given.sort((a, b) => b.index - a.index);
  if (newest === undefined) throw answers.find((each) => each.status === "rejected")?.reason;
  const up = new Set(given.map(({ answeredBy }) => answeredBy));
  const members = newest.members.map((member) => ({ ...member, answers: up.has(member.id) }));
  return { ...newest, leader: undefined, members };
}

function checkAddress(address: string): string {
  if (parseAddress(address) !== null) return address;
  throw new ClerkError("INVALID_ARGUMENT", `${address} is not of the form HOST:PORT`);
}

function failureOf({ address }: ServerNode, failure: AttemptFailure): ClerkError {
  const remedy = remedyFor(failure);
  if (failure.status === RpcStatus.UNIMPLEMENTED) return notSupported();
  const code = remedy === "nextNode" || remedy === "wait" ? "UNREACHABLE" : remedy;
  return new ClerkError(code, `${address}: ${failure.text}`);
}

function notSupported(): ClerkError {
  return new ClerkError("NOT_SUPPORTED", "the members of this cluster can't change");
}
