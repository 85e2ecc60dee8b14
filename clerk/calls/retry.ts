import { Outcome } from "../../proto/keyValue.js";
import { RpcStatus } from "../../rpc/status.js";
import { backoffMs } from "../../lib/backoff.js";
import { maxTransferMs } from "../../rpc/options.js";
import type { ClerkOptions } from "../options.js";
import { CallList, type Call } from "./call.js";
import type { ClerkEnvironment } from "../../lib/environment.js";
import { PlainCalls } from "../cpp/plainCalls.js";
import { isTooLargeForV1 } from "../cpp/v1.js";
import type { ClerkErrorCode } from "../clerkError.js";
import { LeaderTracker } from "./leaderTracker.js";
import type { MemberList } from "./memberList.js";
import { Membership } from "./memberRefresh.js";
import { Nearest } from "./nearest.js";
import type { KnownNode, NodeTable } from "./nodeTable.js";
import { errorCodes, getRemedy, mayHaveExecuted } from "./outcome.js";
import { GetCall, OpenSessionCall } from "./callKinds.js";
import { Probes } from "./probes.js";
import type { Schedule } from "./schedule.js";
import type { AttemptDone, AttemptFailure, NodeReply } from "./serverNode.js";
import { sessionIdBytes } from "./session.js";
import { SilenceWatch, type WatchedAttempts } from "./silenceWatch.js";
import { WatchCall } from "./watchCall.js";

/** Callbacks from `Attempts` to the dispatcher. */
interface AttemptOwner {
  succeed(call: Call, reply: NodeReply): void;
  fail(call: Call, code: ClerkErrorCode): void;
  expire(call: Call): void;
  /** Requeues a call that needs a different kind of session and has not been executed by any node. */
  startOver(call: Call): void;
  sessionExpired(call: Call): void;
}

/**
 * Cap on a slow node's attempt timeout, as a multiple of `attemptTimeoutMs`. The default allows for two consecutive 5 s
 * fsyncs. A higher cap would delay failover, because a partitioned node is indistinguishable from a slow one.
 */
const maxAttemptTimeouts = 6;

const notLeader: AttemptFailure = {
  status: RpcStatus.FAILED_PRECONDITION,
  text: "not the leader",
  sent: true,
};
const noLeaderContact: AttemptFailure = { ...notLeader, text: "no contact with a leader" };
const sessionsUnsupported: AttemptFailure = {
  status: RpcStatus.UNIMPLEMENTED,
  text: "uses protocol v1, so a retry could apply the write twice",
  sent: false,
};
const onlyPlainCalls: AttemptFailure = {
  status: RpcStatus.UNIMPLEMENTED,
  text: "this cluster supports only put, append and get, because it runs in C++-compatible mode",
  sent: false,
};
const noResponse = { status: RpcStatus.UNAVAILABLE, sent: false } as const;
const unknownProtocolVersion: AttemptFailure = {
  status: RpcStatus.UNAVAILABLE,
  text: "connection lost before protocol version negotiation",
  sent: false,
};

/**
 * Retries each call on successive nodes until one of them settles it.
 *
 *     next -> (probe) -> send -> ended -> succeed, fail, start over
 *      ^------- wait <--- failed, wrong leader
 *
 * A protocol v1 node ignores unknown methods and tracks only each client's last request ID. The Clerk therefore sends
 * only Gets to a node whose protocol version is still unknown.
 */
export class Attempts {
  readonly #table: NodeTable;
  readonly #options: ClerkOptions;
  readonly #environment: ClerkEnvironment;
  readonly #schedule: Schedule;
  readonly #owner: AttemptOwner;
  readonly #leader: LeaderTracker;
  readonly #probes: Probes;
  readonly #watch: SilenceWatch;
  readonly #members: Membership;
  readonly #nearest: Nearest;
  /** Calls that are backing off after all nodes failed. They resume immediately when a leader is found. */
  readonly #sleepers = new CallList();
  readonly #plainCalls = new PlainCalls();

  constructor(
    table: NodeTable,
    options: ClerkOptions,
    environment: ClerkEnvironment,
    schedule: Schedule,
    owner: AttemptOwner,
  ) {
    this.#table = table;
    this.#options = options;
    this.#environment = environment;
    this.#schedule = schedule;
    this.#owner = owner;
    this.#leader = new LeaderTracker(table);
    this.#probes = new Probes(this.#plainCalls, options.attemptTimeoutMs, (...result) => {
      if (result[1] !== null) {
        this.#watch.onReply();
        this.#members.identify(result[0]);
      }
      this.#probed(...result);
    });
    this.#watch = this.#watchSilence();
    this.#members = new Membership(table, options, environment, this);
    this.#nearest = new Nearest(table, environment, this.#probes);
  }

  get leader(): KnownNode {
    return this.#leader.current;
  }

  /** Returns the node with the lowest latency. */
  nearest(): Promise<KnownNode> {
    return this.#nearest.find();
  }

  /** Starts the first attempt of `call`, or handles the failure that interrupted a watch. */
  start(call: Call): void {
    if (!(call instanceof WatchCall) || call.interruption === null) return this.next(call);
    call.node = call.preferredNode;
    this.#failed(call, call.interruption);
  }

  /** Starts the next attempt of `call`. */
  next(call: Call): void {
    const now = this.#environment.now();
    if (now >= call.deadline) return this.#owner.expire(call);
    call.done ??= this.#createCallback(call);
    const node = call.isForAnyNode ? this.#pickAnyNode(call) : this.#leader.current;
    const { stub } = node;
    call.node = node;
    if (stub.protocolVersion === 0 && this.#needsProtocolVersion(call)) {
      if (this.#probes.add(node, call)) this.#watch.onAttemptStarted();
    } else if (PlainCalls.areNeeded(stub, call) && !PlainCalls.isPlain(call)) {
      this.#recordFailure(call, onlyPlainCalls);
      this.#owner.fail(call, "NOT_SUPPORTED");
    } else if (stub.protocolVersion === 1) this.#sendToV1(node, call, now);
    else this.#send(node, call, now);
  }

  /** Called when `call` exceeds its deadline. If its node is unresponsive, later calls go to the next node. */
  expiring(call: Call): void {
    const { node, list } = call;
    if (node === null) return;
    const probing = list !== null && list === this.#probes.waitingFor(node);
    if (call.attempt !== null || probing) this.#nodeFailed(call, node);
  }

  /** Applies a member list received from `from`. Returns false if it is from another cluster. */
  updateMembers(from: KnownNode, members: MemberList): boolean {
    if (!this.#table.cluster.learn(members, from)) return false;
    const unneeded = this.#table.update(from, members);
    this.#leader.onMembersUpdated(members.leader);
    for (const node of unneeded) {
      this.#leave(node, "is no longer a member of the cluster");
      node.stub.close();
    }
    this.#wakeSleepers();
    return true;
  }

  stop(): void {
    this.#watch.stop();
    this.#members.stop();
  }

  /** Clears the in-flight attempt of `call`, if any. */
  release(call: Call): void {
    if (call.attempt === null) return;
    call.attempt = null;
    call.node!.bytesOut -= call.bytes;
  }

  // --- sending

  #pickAnyNode({ preferredNode }: Call): KnownNode {
    if (preferredNode === null) return this.#nearest.node;
    return this.#table.all.includes(preferredNode) ? preferredNode : this.#table.all[0]!;
  }

  #createCallback(call: Call): AttemptDone<NodeReply> {
    const done: AttemptDone<NodeReply> = (reply, failure) => {
      // Ignore attempts that `#leave` has canceled.
      if (call.done === done) this.#ended(call, reply, failure);
    };
    return done;
  }

  /** Only small Gets are safe to send without knowing the node's protocol version. */
  #needsProtocolVersion(call: Call): boolean {
    return !(call instanceof GetCall) || isTooLargeForV1(call.bytes);
  }

  #sendToV1(node: KnownNode, call: Call, now: number): void {
    if (isTooLargeForV1(call.bytes)) this.#owner.fail(call, "TOO_LARGE");
    else if (call instanceof OpenSessionCall) this.#owner.startOver(call);
    else if (call.session?.isV1 !== false) this.#send(node, call, now);
    else if (!call.ambiguous) this.#owner.startOver(call);
    else this.#failed(call, sessionsUnsupported);
  }

  #send(node: KnownNode, call: Call, now: number): void {
    this.#watch.onAttemptStarted();
    // Keep the original send time if an earlier attempt of this write may have been applied.
    if (!call.isWrite || !call.ambiguous) call.sentAt = now;
    // Extend the timeout by the transfer time of all in-flight requests to this node: any of them may still be queued
    // ahead of this one in the kernel's send buffer.
    const bytes = (node.bytesOut += call.bytes);
    const attemptMs = this.#attemptTimeoutMs(node, call) + Math.floor(maxTransferMs(bytes));
    const timeoutMs = Math.min(attemptMs, call.deadline - now);
    const { stub } = node;
    call.attempt =
      stub.protocolVersion === 2
        ? call.send(stub, timeoutMs)
        : this.#plainCalls.send(stub, call, timeoutMs);
  }

  /** Adapts write timeouts to twice the node's last write latency, because retrying does not help with a slow disk. */
  #attemptTimeoutMs({ slowWriteMs }: KnownNode, call: Call): number {
    const { attemptTimeoutMs } = this.#options;
    if (slowWriteMs === 0 || !waitsForDisk(call)) return attemptTimeoutMs;
    const maxMs = maxAttemptTimeouts * attemptTimeoutMs;
    // OpenSession gets the maximum timeout: each retry uses a new ID, which discards the previous attempt's commit.
    return call.isWrite ? Math.min(2 * slowWriteMs, maxMs) : maxMs;
  }

  #measureWrite(node: KnownNode, call: Call): void {
    if (!waitsForDisk(call)) return;
    const ms = Math.ceil(this.#environment.now() - call.sentAt);
    node.slowWriteMs = 2 * ms > this.#options.attemptTimeoutMs ? ms : 0;
  }

  /** Handles a probe result: the node's protocol version and leadership, or a failure. */
  #probed(node: KnownNode, reply: NodeReply | null, failure: AttemptFailure | null): void {
    if (failure !== null && getRemedy(failure) === "nextNode") this.#leader.failed(node);
    // A node with a custom state machine rejects the probe, but still serves membership changes.
    const lacksStore =
      failure?.status === RpcStatus.FAILED_PRECONDITION && node.stub.protocolVersion === 2;
    const waiting = this.#probes.waitingFor(node);
    // Calls that are requeued for this node during the loop wait for the next probe.
    for (let left = waiting.size; left > 0; left--) {
      const call = waiting.shift();
      if (call === null) return;
      call.reached ||= failure?.sent ?? true;
      if (reply === null && !lacksStore) this.#failed(call, { ...failure!, sent: false });
      else if (reply?.outcome === Outcome.wrongLeader && !call.isForAnyNode)
        this.#wrongLeader(call, reply.leader);
      else if (node.stub.protocolVersion === 0) this.#failed(call, unknownProtocolVersion);
      else this.next(call);
    }
  }

  // --- replies

  #ended(call: Call, reply: NodeReply | null, failure: AttemptFailure | null): void {
    if (call.settled) return;
    this.release(call);
    const { stub } = call.node!;
    if (call instanceof OpenSessionCall && stub.rejectsSessions) return this.#owner.startOver(call);
    if (failure?.status === RpcStatus.DEADLINE_EXCEEDED) this.#measureWrite(call.node!, call);
    if (reply === null) return this.#failed(call, failure!);
    // Replies from other nodes must not mask an unresponsive leader.
    if (!call.isForAnyNode) this.#watch.onReply();
    call.reached = true;
    switch (reply.outcome) {
      case Outcome.ok:
      case Outcome.comparedFalse:
        return this.#succeeded(call, reply);
      case Outcome.wrongLeader:
        // The outcome is unknown: a protocol v1 node also replies "wrong leader" when a write's commit times out.
        if (stub.protocolVersion !== 2) call.ambiguous = true;
        return this.#wrongLeader(call, reply.leader);
      case Outcome.sessionExpired:
        return this.#owner.sessionExpired(call);
      default:
        return this.#onErrorReply(call, reply);
    }
  }

  /** Handles a call that the leader executed with an error result. */
  #onErrorReply(call: Call, { outcome }: NodeReply): void {
    const code = errorCodes.get(outcome);
    if (code === undefined) {
      const text = `returned unknown outcome ${outcome}`;
      return this.#failed(call, { status: RpcStatus.INTERNAL, text, sent: true });
    }
    // This is the write's definitive result, so no earlier attempt can have succeeded.
    call.ambiguous = false;
    return this.#owner.fail(call, code);
  }

  // --- unresponsive leader

  #watchSilence(): SilenceWatch {
    const leader = this.#leader;
    const watched: WatchedAttempts = {
      get leader() {
        return leader.current;
      },
      // Exempt C++ nodes: they are slow even when healthy, and canceling a request would close the connection.
      isWaiting: () =>
        leader.current.stub.protocolVersion !== 1 && this.#isWaitingAt(leader.current),
      probe: (node, done) => {
        if (node.stub.protocolVersion === 1) done(null);
        else this.#probes.send(node, done);
      },
      found: (silent, newLeader) => {
        this.#leader.confirmLeader(newLeader);
        this.#leave(silent, `did not respond, and ${newLeader.stub.address} is now the leader`);
        this.#wakeSleepers();
      },
    };
    const { silenceMs } = this.#options;
    return new SilenceWatch(watched, this.#environment, this.#table, silenceMs);
  }

  #isWaitingAt(node: KnownNode): boolean {
    if (this.#probes.waitingFor(node).size > 0) return true;
    return this.#schedule.some((call) => call.node === node && call.attempt !== null);
  }

  /** Redirects all calls pending on `node` to other nodes. */
  #leave(node: KnownNode, text: string): void {
    this.#probed(node, null, { ...noResponse, text });
    for (const call of this.#schedule.calls()) {
      const { attempt } = call;
      if (attempt === null || call.node !== node) continue;
      const { sent } = attempt;
      call.done = null;
      this.release(call);
      attempt.startCancel();
      this.#failed(call, { ...noResponse, text, sent });
    }
  }

  // --- completion and retries

  #succeeded(call: Call, reply: NodeReply): void {
    if (!call.isForAnyNode) this.#leader.confirmLeader(call.node!);
    if (call.node!.slowWriteMs > 0) this.#measureWrite(call.node!, call);
    // The node may have obtained its cluster ID since it was probed.
    if (call instanceof OpenSessionCall) this.#members.identify(call.node!);
    this.#owner.succeed(call, reply);
    this.#wakeSleepers();
    if (this.#members.needsRefresh) this.#members.refresh();
  }

  #wakeSleepers(): void {
    for (let left = this.#sleepers.size; left > 0; left--) {
      const call = this.#sleepers.shift();
      if (call === null) return;
      this.#schedule.cancelWake(call);
      this.next(call);
    }
  }

  #wrongLeader(call: Call, hint: number): void {
    const node = call.node!;
    const leader = this.#table.find(hint - 1);
    this.#recordFailure(call, call.isForAnyNode ? noLeaderContact : notLeader);
    if (call.isForAnyNode) this.#nodeFailed(call, node);
    else this.#leader.onNotLeader(node, hint);
    // The member list is stale if the leader hint names an unknown node or the responding node itself.
    if (hint > 0 && (leader === undefined || leader === node)) this.#members.refresh(node);
    this.#retry(call);
  }

  #failed(call: Call, failure: AttemptFailure): void {
    this.#recordFailure(call, failure);
    if (mayHaveExecuted(failure)) this.#becomeAmbiguous(call);
    const remedy = getRemedy(failure);
    // Fail over if a watch's node is overloaded, since another node may have capacity.
    if (remedy === "wait" && call.preferredNode !== null) this.#nodeFailed(call, call.node!);
    if (remedy === "wait") return this.#sleep(call);
    if (remedy !== "nextNode") return this.#owner.fail(call, remedy);
    this.#nodeFailed(call, call.node!);
    this.#members.needsRefresh = true;
    if (this.#table.all.every((node) => call.foreignNodes?.has(node) === true))
      return this.#owner.fail(call, "WRONG_CLUSTER");
    this.#retry(call);
  }

  /** Records that `node` did not respond to `call`, so that later calls go to another node. */
  #nodeFailed(call: Call, node: KnownNode): void {
    if (call.preferredNode !== null) call.preferredNode = this.#table.after(node);
    else if (call.isForAnyNode) this.#nearest.failed(node);
    else this.#leader.failed(node);
  }

  #becomeAmbiguous(call: Call): void {
    call.ambiguous = true;
    // Use a new session ID for the next attempt. Otherwise a delayed duplicate of this request could reopen the session
    // after it has expired, and delayed writes would be applied again.
    if (call instanceof OpenSessionCall)
      call.clientId = this.#environment.randomBytes(sessionIdBytes);
  }

  #recordFailure(call: Call, failure: AttemptFailure): void {
    call.failedNode = call.node;
    call.lastFailure = failure;
    if (failure.sent) call.reached = true;
    if (failure.reason === "wrongCluster")
      (call.foreignNodes ??= new Map()).set(call.node!, failure);
    else call.foreignNodes?.delete(call.node!);
  }

  #retry(call: Call): void {
    call.failuresInRound++;
    if (call.failuresInRound < this.#table.all.length) return this.next(call);
    this.#sleep(call);
    this.#sleepers.push(call);
    this.#members.refresh();
  }

  #sleep(call: Call): void {
    const { minBackoffMs, maxBackoffMs } = this.#options;
    const ms = backoffMs(call.rounds++, minBackoffMs, maxBackoffMs, this.#environment.random());
    call.failuresInRound = 0;
    this.#schedule.wakeAt(call, this.#environment.now() + ms);
  }
}

function waitsForDisk(call: Call): boolean {
  return call.isWrite || call instanceof OpenSessionCall;
}
