import { noBytes } from "../../lib/bytes.js";
import { Err, errBytes, writeReply } from "../../proto/err.js";
import { kvServerRpcDescriptor } from "../../proto/index.js";
import {
  getMethod,
  putAppendMethod,
  type GetArgs,
  type PutAppendArgs,
} from "../../proto/kvCodecs.js";
import { OperationKind } from "../../proto/keyValue.js";
import { decodeEntries, writeResultEntry } from "../../proto/keyValueCodecs.js";
import { createRead } from "../../proto/keyValueParts.js";
import { parseWriteOp } from "../../proto/operations.js";
import { nativeVersion } from "../../raft/core/clusterVersions.js";
import { withMethods, type MethodDescriptor, type RpcService } from "../../rpc/api/service.js";
import { RpcStatus } from "../../rpc/api/status.js";
import { MprpcController } from "../../rpc/mprpcController.js";
import { rejectCall } from "../../rpc/server/rejectCall.js";
import { checkReads } from "../access/permissions.js";
import { toSessionRequestId } from "../cpp/incarnations.js";
import { V1Clients } from "../cpp/v1Clients.js";
import type { Op } from "../op/op.js";
import { StoreError, type ResultOptions } from "../store.js";
import type { ReplicatedStore } from "./replicatedStore.js";
import { checkPutAppend } from "./requestChecks.js";
import { maxRequestBytesInFlight, type ServiceParts } from "./serviceParts.js";

type ReplyCallback = (response: unknown) => void;

const storeOptions: ResultOptions = { redirects: true, format: writeResultEntry };
const latest = { revision: 0, stale: false, anyNode: false, maxAgeMs: 0 };

/**
 * Implements `kvServerRpc`: the C++ original's PutAppend and Get. See
 * proto/kvServerRPC.proto.
 */
export class KvServerRpcService implements RpcService {
  readonly descriptor = withMethods(kvServerRpcDescriptor, [putAppendMethod, getMethod]);
  readonly maxRequestBytesInFlight = maxRequestBytesInFlight;
  readonly #parts: ServiceParts;
  readonly #store: ReplicatedStore;
  /** Created on the first call from a protocol v1 client. */
  #v1Clients: V1Clients | null = null;

  constructor(parts: ServiceParts, store: ReplicatedStore) {
    this.#parts = parts;
    this.#store = store;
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
      default:
        return rejectCall(
          controller,
          done,
          RpcStatus.UNIMPLEMENTED,
          `unknown method ${method.name}`,
        );
    }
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
    const { raft, access } = this.#parts;
    if (!raft.getState().isLeader) return this.#replyWrongLeader(done);
    const op: Op = {
      operation: parseWriteOp(args.Op)!,
      key: args.Key,
      value: args.Value,
      clientId: args.ClientId,
      owner: access.getUser(controller).sessionOwner,
      requestId: args.RequestId,
      firstUnfinished: args.FirstUnfinished,
      logTimeMs: 0,
    };
    if (controller.protocolVersion === 2) this.#write(op, controller, done);
    else this.#v1.write(op, controller, done);
  }

  #write(op: Op, controller: MprpcController, done: ReplyCallback): void {
    const { operation, key, value, clientId, firstUnfinished } = op;
    // The state machine derives the same ID from an `Op`.
    const isNative = this.#parts.raft.clusterVersion >= nativeVersion;
    const requestId = isNative ? toSessionRequestId(op) : op.requestId;
    const kind = operation === "Put" ? OperationKind.put : OperationKind.append;
    const request = { clientId, requestId, firstUnfinished, operations: [{ kind, key, value }] };
    this.#store.txn(request, controller, storeOptions, (reply) => {
      if (reply instanceof StoreError) this.#fail(reply, controller, done);
      else done(writeReply(reply.outcome));
    });
  }

  #Get(args: GetArgs, controller: MprpcController, done: ReplyCallback): void {
    const respond = controller.protocolVersion === 2 ? done : this.#v1.withSmallReply(done);
    const reads = [createRead(args.Key)];
    // The Clerk detects the protocol version with a Get of the empty key, which is no attack worth auditing.
    const isDeniedProbe =
      args.Key.length === 0 &&
      !this.#parts.access.wouldAllow((user) => checkReads(reads, user), controller);
    const request = { ...latest, reads: isDeniedProbe ? [] : reads };
    this.#store.range(request, controller, storeOptions, (reply) => {
      if (reply instanceof StoreError) return this.#fail(reply, controller, done);
      if (isDeniedProbe)
        return rejectCall(
          controller,
          done,
          RpcStatus.PERMISSION_DENIED,
          "no read permission for the empty key",
        );
      if (controller.protocolVersion === 1) this.#v1.readServed(controller.origin);
      const [entry] = decodeEntries(reply.results?.[0]?.chunks ?? []);
      const err = entry === undefined ? Err.noKey : Err.ok;
      respond({ Err: errBytes(err), Value: entry?.value ?? noBytes, LeaderHint: 0 });
    });
  }

  /** Protocol v1 has no status codes, so its clients are redirected if a retry may succeed. */
  #fail(error: StoreError, controller: MprpcController, done: ReplyCallback): void {
    const { status, reason, message } = error;
    const isRetryable = status === RpcStatus.UNAVAILABLE || status === RpcStatus.RESOURCE_EXHAUSTED;
    if (reason === "notLeader" || (isRetryable && controller.protocolVersion === 1))
      this.#replyWrongLeader(done);
    else rejectCall(controller, done, status, message);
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
      write: (op, controller, done) => this.#write(op, controller, done),
      replyWrongLeader: (done) => this.#replyWrongLeader(done),
      closeSession: (name, origin) =>
        this.#store.closeSession(name, Object.assign(new MprpcController(), { origin })),
    }));
  }
}

function wrongLeaderReply(leader: number): object {
  return { Err: errBytes(Err.wrongLeader), LeaderHint: leader };
}
