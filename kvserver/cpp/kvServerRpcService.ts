import {
  notLeaderError,
  RequestError,
  type RequestCallback,
} from "../../cluster/requestError.js";
import { noBytes } from "../../lib/bytes.js";
import { varintBytes } from "../../lib/varint.js";
import { Err, errBytes, writeReply } from "../../proto/err.js";
import { kvServerRpcDescriptor, type GetArgs, type PutAppendArgs } from "../../proto/index.js";
import { Outcome } from "../../proto/keyValue.js";
import { decodeEntries, writeResultEntry } from "../../proto/keyValueCodecs.js";
import { createRead } from "../../proto/keyValueParts.js";
import { probeTimeoutMs } from "../../proto/limits.js";
import { parseWriteOp } from "../../proto/operations.js";
import type { MethodDescriptor, RpcService } from "../../rpc/api/service.js";
import { RpcStatus } from "../../rpc/api/status.js";
import { MprpcController, type CallOrigin } from "../../rpc/mprpcController.js";
import { rejectCall } from "../../rpc/server/rejectCall.js";
import { checkReads } from "../state/users/permissions.js";
import type { Op } from "./boostOp.js";
import { maxStampableId, toSessionRequestId } from "./incarnations.js";
import { toTxn } from "./opEntries.js";
import { V1Sessions } from "./stockClerks.js";
import { type ResultOptions } from "../store.js";
import { copyBytes } from "../../lib/freshBytes.js";
import { hasLeader } from "../../cluster/replica/linearizableReads.js";
import type { PendingRequest } from "../../cluster/replica/pendingRequests.js";
import type { ReplicatedStore } from "../requests/replicatedStore.js";
import { checkClientId, checkRequestId } from "../requests/requestChecks.js";
import { maxRequestBytesInFlight, type ServiceParts } from "../requests/serviceParts.js";

type ReplyCallback = (response: unknown) => void;

const leaderOnly: ResultOptions = { redirects: true, format: writeResultEntry };
const anyNode: ResultOptions = { format: writeResultEntry };
const latest = { revision: 0, stale: false, anyNode: false, maxAgeMs: 0 };
const deniedProbe = RequestError.of("denied", "no read permission for the empty key");
const beyondLimit = RequestError.of(
  "unsupported",
  "the read exceeds maxResultBytes or maxKeysPerRequest: raise the setting",
);

/** Size of a GetReply's Err field ("OK") plus the tag of its Value field. */
const okReplyBytes = 5;

/**
 * The adapter for C++ clerks: see proto/kvServerRPC.proto. In a native cluster, any node serves a protocol v1 client.
 * A protocol v2 client is redirected to the leader.
 */
export class KvServerRpcService implements RpcService {
  readonly descriptor = kvServerRpcDescriptor;
  readonly maxRequestBytesInFlight = maxRequestBytesInFlight;
  readonly sessions: V1Sessions;
  readonly #parts: ServiceParts;
  readonly #store: ReplicatedStore;
  /** The timeout of each protocol v1 connection whose last call has timed out. */
  readonly #raisedTimeoutsMs = new WeakMap<CallOrigin, number>();

  constructor(parts: ServiceParts, store: ReplicatedStore) {
    this.#parts = parts;
    this.#store = store;
    this.sessions = new V1Sessions({ ...parts, store });
  }

  callMethod(
    { name }: MethodDescriptor,
    controller: MprpcController,
    request: unknown,
    done: ReplyCallback,
  ): void {
    const respond: RequestCallback<object> = (reply) =>
      reply instanceof RequestError ? this.#fail(reply, controller, done) : done(reply);
    if (name === "Get") this.#Get(request as GetArgs, controller, respond);
    else this.#PutAppend(request as PutAppendArgs, controller, respond);
  }

  #PutAppend(args: PutAppendArgs, client: MprpcController, done: RequestCallback<object>): void {
    const { Key: key, Value: value, ClientId: clientId, RequestId: requestId } = args;
    const operation = parseWriteOp(args.Op);
    if (operation === null) return done(RequestError.of("invalid", "Op must be Put or Append"));
    const invalid = checkRequestId(requestId, 0) ?? checkClientId(clientId);
    if (invalid !== null) return done(RequestError.of("invalid", invalid));
    const op: Op = { operation, key, value, clientId, requestId, firstUnfinished: 0, logTimeMs: 0 };
    if (client.protocolVersion === 2) return this.#write(op, client, done);
    this.#serveV1(client, true, done, (controller, request) => {
      const write = (assigned: Op): void =>
        this.#write(assigned, controller, (reply) => request.finish(reply));
      if (clientId.length === 0 || requestId > maxStampableId) return write(op);
      const session = this.sessions.assign(op, client.origin);
      if (session !== null) return write({ ...op, clientId: session });
      // Copy the bytes: the connection may reuse its buffer while the write is deferred.
      const kept = {
        ...op,
        key: copyBytes(key),
        value: copyBytes(value),
        clientId: copyBytes(clientId),
      };
      this.sessions
        .identify(kept, controller, () => void (request.timeLeftMs += probeTimeoutMs))
        .then(
          (name) =>
            name === null
              ? request.finish(writeReply(Outcome.ok))
              : write({ ...kept, clientId: name }),
          (cause: unknown) =>
            request.finish(
              cause instanceof RequestError
                ? cause
                : RequestError.of("internal", "the write failed", { cause }),
            ),
        );
    });
  }

  #write(op: Op, controller: MprpcController, done: RequestCallback<object>): void {
    const request = { ...toTxn(op), clientId: op.clientId, requestId: toSessionRequestId(op) };
    this.#store.txn(request, controller, this.#getOptions(controller), (reply) =>
      done(reply instanceof RequestError ? reply : writeReply(reply.outcome)),
    );
  }

  #Get({ Key }: GetArgs, client: MprpcController, done: RequestCallback<object>): void {
    if (client.protocolVersion === 2)
      return this.#read(Key, client, (value) =>
        done(value instanceof RequestError ? value : toGetReply(value)),
      );
    this.#serveV1(client, false, done, (controller, request) =>
      this.#read(Key, controller, (value) => {
        if (value instanceof RequestError) return request.finish(value);
        const { length } = value ?? noBytes;
        if (okReplyBytes + varintBytes(length) + length <= this.#parts.options.maxV1ReplyBytes)
          return request.finish(toGetReply(value));
        // A C++ client would misread the excess bytes as its next reply.
        request.timeLeftMs = Infinity;
        this.#throttle(() => request.finish({ Err: errBytes(Err.valueTooLarge) }));
      }),
    );
  }

  #read(
    key: Uint8Array,
    controller: MprpcController,
    done: RequestCallback<Uint8Array | undefined>,
  ): void {
    const reads = [createRead(key)];
    // The Clerk detects the protocol version with a Get of the empty key, which is not worth auditing.
    const isDeniedProbe =
      key.length === 0 &&
      !this.#parts.access.wouldAllow((user) => checkReads(reads, user), controller);
    const request = { ...latest, reads: isDeniedProbe ? [] : reads };
    this.#store.range(request, controller, this.#getOptions(controller), (reply) => {
      if (reply instanceof RequestError) done(reply);
      else if (reply.outcome !== Outcome.ok) done(beyondLimit);
      else
        done(
          isDeniedProbe ? deniedProbe : decodeEntries(reply.results?.[0]?.chunks ?? [])[0]?.value,
        );
    });
  }

  /**
   * Adds a deadline, because a protocol v1 client blocks until it gets a reply. The deadline doubles after a timeout, so
   * that a slow cluster makes progress. `serve` gets a controller that is canceled before the reply is sent.
   */
  #serveV1(
    client: MprpcController,
    isWrite: boolean,
    done: RequestCallback<object>,
    serve: (controller: MprpcController, request: PendingRequest<object>) => void,
  ): void {
    const { raft, options, requests } = this.#parts;
    const { origin } = client;
    const timeoutMs = this.#raisedTimeoutsMs.get(origin) ?? options.consensusTimeoutMs;
    const controller = Object.assign(new MprpcController(), { origin });
    client.notifyOnCancel(() => controller.startCancel());
    const request = requests.add<object>(client, (reply) => {
      if (!(reply instanceof RequestError)) {
        this.#raisedTimeoutsMs.delete(origin);
        // After ErrNoKey a C++ clerk returns to its previous node, which matters only if followers serve it.
        if (reply !== noKeyReply || !this.sessions.isNative) this.sessions.succeeded(origin);
        return done(reply);
      }
      controller.startCancel();
      this.sessions.failed(origin, isWrite);
      if (reply.reason === "timeout")
        this.#raisedTimeoutsMs.set(origin, Math.min(2 * timeoutMs, options.requestTimeoutMs));
      if (reply.status === RpcStatus.RESOURCE_EXHAUSTED) this.#throttle(() => done(reply));
      else done(reply);
    });
    request.timeLeftMs = timeoutMs;
    if (this.sessions.isNative ? hasLeader(raft) : raft.getState().isLeader)
      serve(controller, request);
    else request.finish(notLeaderError);
  }

  /** Delays a rejection, because a C++ clerk retries at once and forever, and each retry of a write logs a fence. */
  #throttle(respond: () => void): void {
    this.#parts.environment.setTimer(this.#parts.options.consensusTimeoutMs, respond);
  }

  #getOptions({ protocolVersion }: MprpcController): ResultOptions {
    return protocolVersion === 1 && this.sessions.isNative ? anyNode : leaderOnly;
  }

  /** Protocol v1 has no status codes, so its clients are redirected if a retry may succeed. */
  #fail(
    { status, reason, message }: RequestError,
    controller: MprpcController,
    done: ReplyCallback,
  ): void {
    const isPermanent = status !== RpcStatus.UNAVAILABLE && status !== RpcStatus.RESOURCE_EXHAUSTED;
    if (reason !== "notLeader" && (isPermanent || controller.protocolVersion === 2))
      return rejectCall(controller, done, status, message);
    this.#parts.redirects.redirect((LeaderHint) =>
      done({ Err: errBytes(Err.wrongLeader), LeaderHint }),
    );
  }
}

const noKeyReply = Object.freeze({ Err: errBytes(Err.noKey), Value: noBytes });

function toGetReply(value: Uint8Array | undefined): object {
  return value === undefined ? noKeyReply : { Err: errBytes(Err.ok), Value: value };
}
