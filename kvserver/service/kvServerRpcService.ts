import { noBytes } from "../../lib/bytes.js";
import { Err, errBytes, writeReply } from "../../proto/err.js";
import { kvServerRpcDescriptor, type raftKVRpcProctoc } from "../../proto/index.js";
import {
  getMethod,
  putAppendMethod,
  type GetArgs,
  type PutAppendArgs,
} from "../../proto/kvCodecs.js";
import { writeNamed } from "../../proto/operations.js";
import { withMethods, type MethodDescriptor, type RpcService } from "../../rpc/api/service.js";
import { RpcStatus } from "../../rpc/api/status.js";
import type { MprpcController } from "../../rpc/mprpcController.js";
import { refuse } from "../../rpc/server/refuse.js";
import { toSessionRequestId } from "../cpp/incarnations.js";
import { refuseSession, refusesWrite } from "../cpp/mixedCluster.js";
import { V1Clients } from "../cpp/v1Clients.js";
import { OpCodecError, type Op } from "../op/op.js";
import { encodeOp } from "../op/opCodec.js";
import { outcomeOf, type PackedOutcome } from "../state/packedOutcome.js";
import { PendingWrite, type Done } from "./proposals.js";
import type { Redirects } from "./redirects.js";
import { checkClientId, checkKey, checkPutAppend } from "./refusals.js";
import { maxRequestBytesInFlight, type ServiceParts } from "./serviceParts.js";
import { statusReply, wholeStatus } from "./statusReply.js";

type OpenSessionArgs = raftKVRpcProctoc.OpenSessionArgs;

/**
 * Implements `kvServerRpc`: the C++ original's PutAppend and Get, plus sessions and status. See
 * proto/kvServerRPC.proto.
 */
export class KvServerRpcService implements RpcService {
  readonly descriptor = withMethods(kvServerRpcDescriptor, [putAppendMethod, getMethod]);
  /** A GetReply holds a view of the stored value. */
  readonly borrowsBytes = true;
  readonly maxRequestBytesInFlight = maxRequestBytesInFlight;
  readonly #parts: ServiceParts;
  readonly #version: string;
  /** True if the cluster may include C++ nodes, which must derive the same state from the log. */
  readonly #isMixed: boolean;
  /** Created on the first call from a protocol v1 client. */
  #v1Clients: V1Clients | null = null;

  /** @param version the software version reported by Status. */
  constructor(parts: ServiceParts, version: string) {
    this.#parts = parts;
    this.#version = version;
    this.#isMixed = parts.options.commandCodec === "boost";
  }

  callMethod(
    method: MethodDescriptor,
    controller: MprpcController,
    request: unknown,
    done: Done,
  ): void {
    switch (method.name) {
      case "PutAppend":
        return this.#PutAppend(request as PutAppendArgs, controller, done);
      case "Get":
        return this.#Get(request as GetArgs, controller, done);
      case "OpenSession":
        return this.#OpenSession(request as OpenSessionArgs, controller, done);
      case "Status":
        return this.#Status(request as raftKVRpcProctoc.StatusArgs, controller, done);
      case "RaiseVersion":
        return this.#RaiseVersion(controller, done);
      default:
        return refuse(controller, done, RpcStatus.UNIMPLEMENTED, `unknown method ${method.name}`);
    }
  }

  /** This node's full status, without permission checks. */
  get status(): raftKVRpcProctoc.StatusReply.$Properties {
    return wholeStatus(this.#parts, this.#version);
  }

  /** Called after a batch of log entries has been applied. */
  applied(): void {
    this.#v1Clients?.applied(this.#parts.state.lastApplied);
  }

  leadershipLost(): void {
    this.#v1Clients?.leadershipLost();
  }

  stop(): void {
    this.#v1Clients?.stop();
  }

  #PutAppend(args: PutAppendArgs, controller: MprpcController, done: Done): void {
    const wrong = checkPutAppend(args, this.#parts.options.maxKeyBytes);
    if (wrong !== null) return refuse(controller, done, RpcStatus.INVALID_ARGUMENT, wrong);
    const { raft, newLeader } = this.#parts;
    const { isLeader, term } = raft.getState();
    if (!isLeader) return this.#answerWrongLeader(done);
    if (!newLeader.isReady(term))
      return newLeader.whenReady(() => this.#PutAppend(args, controller, done));
    const operation = writeNamed(args.Op)!;
    const bytes = args.Key.length + args.Value.length;
    const refusal = this.#parts.access.refusalOfKey(args.Key, operation, controller, bytes);
    if (refusal !== null) return refuse(controller, done, refusal.status, refusal.text);
    const op: Op = {
      operation,
      key: args.Key,
      value: args.Value,
      clientId: args.ClientId,
      requestId: args.RequestId,
      firstUnfinished: args.FirstUnfinished,
      logTimeMs: this.#parts.clock.timeMs,
    };
    const write = new PendingPutAppend(controller, done, this.#parts.redirects);
    if (controller.revision === 2) this.write(op, write);
    else this.#v1.write(op, controller, done);
  }

  /** Proposes the write and responds once it is applied. A duplicate gets its original outcome. */
  write(op: Op, write: PendingWrite): void {
    if (this.#isMixed && refusesWrite(op, write)) return;
    const { machine } = this.#parts.state;
    const known = machine.sessions.lookup(op.clientId, toSessionRequestId(op), op.firstUnfinished);
    if (known !== null) return write.applied(known);
    const { read } = this.#parts.access.userOf(write.controller);
    const full = this.#parts.dataLimit.refusalOf(this.#parts.state, op, read);
    if (full === null) this.#propose(op, write);
    else write.failForNow(RpcStatus.RESOURCE_EXHAUSTED, full);
  }

  #OpenSession(args: OpenSessionArgs, controller: MprpcController, done: Done): void {
    const wrong =
      args.ClientId.length === 0 ? "the ClientId is empty" : checkClientId(args.ClientId);
    if (wrong !== null) return refuse(controller, done, RpcStatus.INVALID_ARGUMENT, wrong);
    if (this.#isMixed) return refuseSession(controller, done);
    const { raft, newLeader } = this.#parts;
    const { isLeader, term } = raft.getState();
    if (!isLeader) return this.#answerWrongLeader(done);
    if (!newLeader.isReady(term))
      return newLeader.whenReady(() => this.#OpenSession(args, controller, done));
    const refusal = this.#parts.access.refusalOf("writer", "OpenSession", controller);
    if (refusal !== null) return refuse(controller, done, refusal.status, refusal.text);
    const answer = controller.revision === 2 ? done : this.#v1.withDeadline(done);
    const write = new PendingPutAppend(controller, answer, this.#parts.redirects);
    this.#propose(this.#sessionOp("OpenSession", args.ClientId), write);
  }

  #sessionOp(operation: "OpenSession" | "CloseSession", clientId: Uint8Array): Op {
    const nothing = { key: noBytes, value: noBytes, requestId: 0, firstUnfinished: 0 };
    return { operation, clientId, ...nothing, logTimeMs: this.#parts.clock.timeMs };
  }

  #Get(args: GetArgs, controller: MprpcController, done: Done): void {
    const wrong = checkKey(args.Key, this.#parts.options.maxKeyBytes);
    if (wrong !== null) return refuse(controller, done, RpcStatus.INVALID_ARGUMENT, wrong);
    const answer = controller.revision === 2 ? done : this.#v1.withSmallReply(done);
    const { reads, access, state } = this.#parts;
    reads.whenUpToDate((isLeader) => {
      if (!isLeader) return this.#answerWrongLeader(answer);
      const refusal = access.refusalOfKey(args.Key, "Get", controller);
      if (refusal !== null) return refuse(controller, done, refusal.status, refusal.text);
      // No copy is needed, because the reply is encoded before `respond` returns.
      const value = state.machine.data.peek(args.Key);
      access.replied(value?.length ?? 0, controller);
      if (controller.revision === 1) this.#v1.readServed(controller.origin);
      const err = value === undefined ? Err.noKey : Err.ok;
      answer({ Err: errBytes(err), Value: value ?? noBytes, LeaderHint: 0 });
    });
  }

  #Status(request: raftKVRpcProctoc.StatusArgs, controller: MprpcController, done: Done): void {
    statusReply(this.#parts, this.#version, controller, request).then(done, (error: unknown) => {
      controller.setThrown(error);
      done(null);
    });
  }

  #RaiseVersion(controller: MprpcController, done: Done): void {
    const { access, raft, newLeader } = this.#parts;
    const { isLeader, term } = raft.getState();
    if (isLeader && !newLeader.isReady(term))
      return newLeader.whenReady(() => this.#RaiseVersion(controller, done));
    const denied = access.refusalOf("admin", "RaiseVersion", controller);
    if (denied !== null) return refuse(controller, done, denied.status, denied.text);
    const refusal = raft.raiseClusterVersion();
    if (refusal !== null) refuse(controller, done, RpcStatus.FAILED_PRECONDITION, refusal);
    else done({});
  }

  // --- writing to the log

  #propose(op: Op, write: PendingWrite): void {
    try {
      this.#parts.proposals.propose(this.#encode(op), write);
    } catch (error) {
      // The configured codec can't represent this operation.
      if (!(error instanceof OpCodecError)) throw error;
      write.refuse(RpcStatus.INVALID_ARGUMENT, error.message);
    }
  }

  #encode(op: Op): Uint8Array {
    if (!this.#isMixed) return encodeOp(op, "compact");
    // A log time of 0 would mark the op as one from a C++ leader.
    return encodeOp({ ...op, logTimeMs: Math.max(1, op.logTimeMs) }, "boost");
  }

  #answerWrongLeader(done: Done): void {
    this.#parts.redirects.redirect((leader) => done(wrongLeaderReply(leader)));
  }

  get #v1(): V1Clients {
    return (this.#v1Clients ??= new V1Clients(this.#parts.environment, this.#parts.options, {
      leadership: () => this.#parts.raft.getState(),
      lastLogIndex: () => this.#parts.raft.status().lastLogIndex,
      lastApplied: () => this.#parts.state.lastApplied,
      machine: () => this.#parts.state.machine,
      write: (op, controller, done) =>
        this.write(op, new PendingPutAppend(controller, done, this.#parts.redirects)),
      answerWrongLeader: (done) => this.#answerWrongLeader(done),
      // Best effort: if this node is no longer the leader, the session expires through its idle timeout.
      closeSession: (name) =>
        void this.#parts.raft.start(this.#encode(this.#sessionOp("CloseSession", name))),
    }));
  }
}

/** A PutAppend or OpenSession call that is waiting for its entry to be applied. */
class PendingPutAppend extends PendingWrite {
  readonly #redirects: Redirects;

  constructor(controller: MprpcController, done: Done, redirects: Redirects) {
    super(controller, done);
    this.#redirects = redirects;
  }

  applied(outcome: PackedOutcome): void {
    this.done(writeReply(outcomeOf(outcome)));
  }

  wrongLeader(leader: number): void {
    this.done(wrongLeaderReply(leader));
  }

  /** Protocol v1 has no status codes, so redirect the client instead. */
  override failForNow(status: RpcStatus, why: string): void {
    if (this.controller.revision === 1)
      this.#redirects.redirect((leader) => this.wrongLeader(leader));
    else super.failForNow(status, why);
  }
}

function wrongLeaderReply(leader: number): object {
  return { Err: errBytes(Err.wrongLeader), LeaderHint: leader };
}
