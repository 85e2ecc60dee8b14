import { noBytes } from "../../lib/bytes.js";
import { Err, errBytes, writeReply } from "../../proto/err.js";
import { kvServerRpcDescriptor, type raftKVRpcProctoc } from "../../proto/index.js";
import {
  getMethod,
  putAppendMethod,
  type GetArgs,
  type PutAppendArgs,
} from "../../proto/kvCodecs.js";
import { parseWriteOp } from "../../proto/operations.js";
import { withMethods, type MethodDescriptor, type RpcService } from "../../rpc/api/service.js";
import { RpcStatus } from "../../rpc/api/status.js";
import type { CallOrigin, MprpcController } from "../../rpc/mprpcController.js";
import { rejectCall } from "../../rpc/server/rejectCall.js";
import { toSessionRequestId } from "../cpp/incarnations.js";
import { rejectSession, rejectIncompatibleWrite } from "../cpp/mixedCluster.js";
import { V1Clients } from "../cpp/v1Clients.js";
import { OpCodecError, type Op } from "../op/op.js";
import { encodeOp } from "../op/opCodec.js";
import { unpackOutcome, type PackedOutcome } from "../state/packedOutcome.js";
import { PendingWrite, type ReplyCallback } from "./proposals.js";
import type { Redirects } from "./redirects.js";
import { checkClientId, checkKey, checkPutAppend } from "./requestChecks.js";
import { maxRequestBytesInFlight, type ServiceParts } from "./serviceParts.js";
import { statusReply, fullStatus } from "./statusReply.js";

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
    done: ReplyCallback,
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
        return rejectCall(
          controller,
          done,
          RpcStatus.UNIMPLEMENTED,
          `unknown method ${method.name}`,
        );
    }
  }

  /** This node's full status, without permission checks. */
  get status(): raftKVRpcProctoc.StatusReply.$Properties {
    return fullStatus(this.#parts, this.#version);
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

  #PutAppend(args: PutAppendArgs, controller: MprpcController, done: ReplyCallback): void {
    const invalid = checkPutAppend(args, this.#parts.options.maxKeyBytes);
    if (invalid !== null) return rejectCall(controller, done, RpcStatus.INVALID_ARGUMENT, invalid);
    const { raft, newLeader } = this.#parts;
    const { isLeader, term } = raft.getState();
    if (!isLeader) return this.#replyWrongLeader(done);
    if (!newLeader.isReady(term))
      return newLeader.whenReady(() => this.#PutAppend(args, controller, done));
    const operation = parseWriteOp(args.Op)!;
    const bytes = args.Key.length + args.Value.length;
    const rejection = this.#parts.access.authorizeKey(args.Key, operation, controller, bytes);
    if (rejection !== null) return rejectCall(controller, done, rejection.status, rejection.text);
    const op: Op = {
      operation,
      key: args.Key,
      value: args.Value,
      clientId: args.ClientId,
      owner: this.#parts.access.getSessionOwner(controller.origin),
      requestId: args.RequestId,
      firstUnfinished: args.FirstUnfinished,
      logTimeMs: this.#parts.clock.timeMs,
    };
    const write = new PendingPutAppend(controller, done, this.#parts.redirects);
    if (controller.protocolVersion === 2) this.write(op, write);
    else this.#v1.write(op, controller, done);
  }

  /** Proposes the write and responds once it is applied. A duplicate gets its original outcome. */
  write(op: Op, write: PendingWrite): void {
    if (this.#isMixed && rejectIncompatibleWrite(op, write)) return;
    const { machine } = this.#parts.state;
    const known = machine.sessions.lookup(
      op.clientId,
      toSessionRequestId(op),
      op.firstUnfinished,
      op.owner,
    );
    if (known !== null) return write.applied(known);
    const { read } = this.#parts.access.getUser(write.controller);
    const full = this.#parts.dataLimit.checkWrite(this.#parts.state, op, read);
    if (full === null) this.#propose(op, write);
    else write.failRetryable(RpcStatus.RESOURCE_EXHAUSTED, full);
  }

  #OpenSession(args: OpenSessionArgs, controller: MprpcController, done: ReplyCallback): void {
    const invalid = args.ClientId.length === 0 ? "ClientId is empty" : checkClientId(args.ClientId);
    if (invalid !== null) return rejectCall(controller, done, RpcStatus.INVALID_ARGUMENT, invalid);
    if (this.#isMixed) return rejectSession(controller, done);
    const { raft, newLeader } = this.#parts;
    const { isLeader, term } = raft.getState();
    if (!isLeader) return this.#replyWrongLeader(done);
    if (!newLeader.isReady(term))
      return newLeader.whenReady(() => this.#OpenSession(args, controller, done));
    const rejection = this.#parts.access.authorize("writer", "OpenSession", controller);
    if (rejection !== null) return rejectCall(controller, done, rejection.status, rejection.text);
    const respond = controller.protocolVersion === 2 ? done : this.#v1.withDeadline(done);
    const write = new PendingPutAppend(controller, respond, this.#parts.redirects);
    this.#propose(this.#sessionOp("OpenSession", args.ClientId, controller.origin), write);
  }

  #sessionOp(
    operation: "OpenSession" | "CloseSession",
    clientId: Uint8Array,
    origin: CallOrigin,
  ): Op {
    const owner = this.#parts.access.getSessionOwner(origin);
    const nothing = { key: noBytes, value: noBytes, requestId: 0, firstUnfinished: 0 };
    return { operation, clientId, owner, ...nothing, logTimeMs: this.#parts.clock.timeMs };
  }

  #Get(args: GetArgs, controller: MprpcController, done: ReplyCallback): void {
    const invalid = checkKey(args.Key, this.#parts.options.maxKeyBytes);
    if (invalid !== null) return rejectCall(controller, done, RpcStatus.INVALID_ARGUMENT, invalid);
    const respond = controller.protocolVersion === 2 ? done : this.#v1.withSmallReply(done);
    const { reads, access, state } = this.#parts;
    reads.whenUpToDate((isLeader) => {
      if (!isLeader) return this.#replyWrongLeader(respond);
      const rejection = access.authorizeKey(args.Key, "Get", controller);
      if (rejection !== null) return rejectCall(controller, done, rejection.status, rejection.text);
      // No copy is needed, because the reply is encoded before `respond` returns.
      const value = state.machine.data.peek(args.Key);
      access.chargeReply(value?.length ?? 0, controller);
      if (controller.protocolVersion === 1) this.#v1.readServed(controller.origin);
      const err = value === undefined ? Err.noKey : Err.ok;
      respond({ Err: errBytes(err), Value: value ?? noBytes, LeaderHint: 0 });
    });
  }

  #Status(
    request: raftKVRpcProctoc.StatusArgs,
    controller: MprpcController,
    done: ReplyCallback,
  ): void {
    statusReply(this.#parts, this.#version, controller, request).then(done, (error: unknown) => {
      controller.setThrown(error);
      done(null);
    });
  }

  #RaiseVersion(controller: MprpcController, done: ReplyCallback): void {
    const { access, raft, newLeader } = this.#parts;
    const { isLeader, term } = raft.getState();
    if (isLeader && !newLeader.isReady(term))
      return newLeader.whenReady(() => this.#RaiseVersion(controller, done));
    const denied = access.authorize("admin", "RaiseVersion", controller);
    if (denied !== null) return rejectCall(controller, done, denied.status, denied.text);
    const rejection = raft.raiseClusterVersion();
    if (rejection !== null) rejectCall(controller, done, RpcStatus.FAILED_PRECONDITION, rejection);
    else done({});
  }

  // --- writing to the log

  #propose(op: Op, write: PendingWrite): void {
    try {
      this.#parts.proposals.propose(this.#encode(op), write);
    } catch (error) {
      // The configured codec can't represent this operation.
      if (!(error instanceof OpCodecError)) throw error;
      write.reject(RpcStatus.INVALID_ARGUMENT, error.message);
    }
  }

  #encode(op: Op): Uint8Array {
    if (!this.#isMixed) return encodeOp(op, "compact");
    // A log time of 0 would mark the op as one from a C++ leader.
    return encodeOp({ ...op, logTimeMs: Math.max(1, op.logTimeMs) }, "boost");
  }

  #replyWrongLeader(done: ReplyCallback): void {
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
      replyWrongLeader: (done) => this.#replyWrongLeader(done),
      // Best effort: if this node is no longer the leader, the session expires through its idle timeout.
      closeSession: (name, origin) =>
        void this.#parts.raft.start(this.#encode(this.#sessionOp("CloseSession", name, origin))),
    }));
  }
}

/** A PutAppend or OpenSession call that is waiting for its entry to be applied. */
class PendingPutAppend extends PendingWrite {
  readonly #redirects: Redirects;

  constructor(controller: MprpcController, done: ReplyCallback, redirects: Redirects) {
    super(controller, done);
    this.#redirects = redirects;
  }

  applied(outcome: PackedOutcome): void {
    this.done(writeReply(unpackOutcome(outcome)));
  }

  wrongLeader(leader: number): void {
    this.done(wrongLeaderReply(leader));
  }

  /** Protocol v1 has no status codes, so redirect the client instead. */
  override failRetryable(status: RpcStatus, why: string): void {
    if (this.controller.protocolVersion === 1)
      this.#redirects.redirect((leader) => this.wrongLeader(leader));
    else super.failRetryable(status, why);
  }
}

function wrongLeaderReply(leader: number): object {
  return { Err: errBytes(Err.wrongLeader), LeaderHint: leader };
}
