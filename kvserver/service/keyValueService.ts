import { noBytes } from "../../lib/bytes.js";
import { KeyValueDescriptor } from "../../proto/index.js";
import {
  OperationKind,
  Outcome,
  type KeepAliveRequest,
  type Range,
  type ReadRequest,
  type Result,
  type WatchRequest,
  type WriteRequest,
} from "../../proto/keyValue.js";
import {
  keepAliveMethod,
  readMethod,
  writeMethod,
  type KvReplyInit,
  type ReceivedWrite,
} from "../../proto/keyValueCodecs.js";
import { nativeVersion } from "../../raft/core/clusterVersions.js";
import {
  withMethods,
  type MethodDescriptor,
  type RpcService,
  type StreamSource,
} from "../../rpc/api/service.js";
import { RpcError, RpcStatus } from "../../rpc/api/status.js";
import type { ByteWriter } from "../../rpc/protobuf/byteWriter.js";
import type { MprpcController } from "../../rpc/mprpcController.js";
import { rejectCall } from "../../rpc/server/rejectCall.js";
import { encodeWrite } from "../op/entries.js";
import type { Op } from "../op/op.js";
import { unpackOutcome, unpackRevision, type PackedOutcome } from "../state/packedOutcome.js";
import { hasResult, readRanges, readResults, type IncrementalRead } from "../state/results.js";
import type { Version } from "../store/versionedStore.js";
import { encodedWatchMethod } from "../watch/events.js";
import type { WatchHub } from "../watch/watchHub.js";
import type { KeepAlives } from "./keepAlives.js";
import { checkKeepAlive, checkRead, checkWatch, checkWrite } from "./keyValueChecks.js";
import { PendingWrite, type ReplyCallback } from "./proposals.js";
import { maxRequestBytesInFlight, type ServiceParts } from "./serviceParts.js";
import { checkKey } from "./requestChecks.js";
import type { SlicedReads } from "./slicedReads.js";

export interface KeyValueServiceConfig extends ServiceParts {
  readonly slicedReads: SlicedReads;
  readonly keepAlives: KeepAlives;
  readonly watches: WatchHub;
  /** Proposes a put or append as an `Op`, in C++-compatible mode. */
  readonly writeOp: (op: Op, write: PendingWrite) => void;
}

/** Maximum total size of the results in one reply. The first entry may exceed it. */
const maxReplyBytes = 512 * 1024;
const noResults: readonly Result[] = [];

/**
 * Implements the `KeyValue` service. See proto/keyValue.proto.
 *
 *     Write     -> validate -> log -> KvStateMachine -> results from the store -> reply
 *     Read      -> wait until up to date -> read at one revision -> reply
 *     KeepAlive -> confirm leadership -> renew the leases -> reply
 *     Watch     -> WatchHub -> stream of replies
 */
export class KeyValueService implements RpcService {
  readonly descriptor = withMethods(KeyValueDescriptor, [
    writeMethod,
    readMethod,
    encodedWatchMethod,
    keepAliveMethod,
  ]);
  readonly borrowsBytes = true;
  readonly maxRequestBytesInFlight = maxRequestBytesInFlight;
  readonly #config: KeyValueServiceConfig;

  constructor(config: KeyValueServiceConfig) {
    this.#config = config;
  }

  callMethod(
    method: MethodDescriptor,
    controller: MprpcController,
    request: unknown,
    done: ReplyCallback,
  ): void {
    switch (method.name) {
      case "Write":
        return this.#Write(request as ReceivedWrite, controller, done);
      case "Read":
        return this.#Read(request as ReadRequest, controller, done);
      case "KeepAlive":
        return this.#KeepAlive(request as KeepAliveRequest, controller, done);
      default:
        return rejectCall(
          controller,
          done,
          RpcStatus.UNIMPLEMENTED,
          `unknown method ${method.name}`,
        );
    }
  }

  /** Watch is the only streaming method. */
  callStream(
    _method: MethodDescriptor,
    controller: MprpcController,
    request: unknown,
  ): StreamSource {
    const { options, watches, access } = this.#config;
    const invalid = checkWatch(request as WatchRequest, options.maxKeyBytes);
    if (invalid !== null) throw new RpcError(RpcStatus.INVALID_ARGUMENT, invalid);
    const rejection = access.authorizeWatch(request as WatchRequest, controller);
    if (rejection !== null) throw new RpcError(rejection.status, rejection.text);
    return watches.watch(request as WatchRequest, controller, access);
  }

  // --- Write

  #Write(request: ReceivedWrite, controller: MprpcController, done: ReplyCallback): void {
    const { raft, options, state, clock, dataLimit, proposals, access, newLeader } = this.#config;
    const invalid = checkWrite(request, options.maxKeyBytes);
    if (invalid !== null) return rejectCall(controller, done, RpcStatus.INVALID_ARGUMENT, invalid);
    const { isLeader, term } = raft.getState();
    if (!isLeader) return this.#replyWrongLeader(done);
    if (!newLeader.isReady(term))
      return newLeader.whenReady(() => this.#Write(request, controller, done));
    const rejection = access.authorizeWrite(request, controller);
    if (rejection !== null) return rejectCall(controller, done, rejection.status, rejection.text);
    this.#config.busyKeys.add("writes", request.operations);
    const write = new PendingTransaction(
      controller,
      done,
      this.#createResponder(request, controller),
    );
    const owner = access.getSessionOwner(controller.origin);
    if (raft.clusterVersion < nativeVersion) return this.#writeOp(request, owner, write);
    const { clientId, requestId, firstUnfinished } = request;
    const known = state.machine.sessions.lookup(clientId, requestId, firstUnfinished, owner);
    if (known !== null) return write.applied(known);
    const full = dataLimit.checkWrite(state, request, access.getUser(controller).read);
    if (full !== null) return write.failRetryable(RpcStatus.RESOURCE_EXHAUSTED, full);
    proposals.propose(encodeWrite(clock.timeMs, owner, request.encoded), write);
  }

  /** Returns the function that builds the reply once the write has been applied. */
  #createResponder(request: WriteRequest, controller: MprpcController): Responder {
    const hasResults = request.operations.some(hasResult);
    if (!hasResults && !request.otherwise.some(hasResult)) return replyWithoutResults;
    return (packed, done) => {
      if (!hasResults && unpackOutcome(packed) === Outcome.ok)
        return replyWithoutResults(packed, done);
      const reading = readResults(this.#config.state.machine, request, packed, this.#readOptions);
      const respond = (results: ByteWriter | null): void => {
        this.#config.access.chargeReply(results?.length ?? 0, controller);
        // For a late retry the results may have been compacted. Still report the outcome.
        done(createReply(unpackOutcome(packed), unpackRevision(packed), results ?? noResults));
      };
      // Start reading synchronously, before later writes can evict this revision from the history.
      const results = reading.next();
      if (results === undefined) this.#finish(reading, controller, done, respond);
      else respond(results);
    };
  }

  /** Proposes the write as an `Op`, because the log has no transactions in C++-compatible mode. */
  #writeOp(request: WriteRequest, owner: Uint8Array, write: PendingWrite): void {
    const { clock, writeOp } = this.#config;
    const op = toOp(request, owner, clock.timeMs);
    if (op !== null) return writeOp(op, write);
    const text =
      "a cluster in C++-compatible mode (a node has commandCodec=boost) accepts only single puts and appends, without leases or TTLs";
    write.reject(RpcStatus.FAILED_PRECONDITION, text);
  }

  // --- Read

  #Read(request: ReadRequest, controller: MprpcController, done: ReplyCallback): void {
    const { options, raft, state, reads } = this.#config;
    const isForAnyNode = request.anyNode || request.maxAgeMs > 0;
    const invalid = checkRead(request, options.maxKeyBytes);
    if (invalid !== null) return rejectCall(controller, done, RpcStatus.INVALID_ARGUMENT, invalid);
    // The state is empty or incomplete during the log replay at startup, and while a snapshot is being installed.
    if (request.stale) {
      const recovered = Math.max(1, raft.recoveredCommitIndex);
      return state.whenApplied(recovered, () => this.#read(request, controller, done));
    }
    // Past revisions are immutable, so reading one needs no quorum check.
    const { revision } = request;
    const { data } = state.machine;
    const isPast = revision > 0 && revision <= data.revision;
    if (isPast && (isForAnyNode || raft.getState().isLeader))
      return this.#read(request, controller, done);
    if (isForAnyNode) {
      // Other nodes may already have the requested revision, so catch up before rejecting it as a future revision.
      const maxAgeMs = revision > 0 ? 0 : request.maxAgeMs;
      return reads.whenRecent(maxAgeMs, (ageMs) => {
        if (ageMs < 0) this.#replyWrongLeader(done);
        else this.#read(request, controller, (reply) => done(reply && { ...reply, ageMs }));
      });
    }
    reads.whenUpToDate((isLeader) => {
      if (isLeader) this.#read(request, controller, done);
      else this.#replyWrongLeader(done);
    });
  }

  /**
   * Reads one key for another service on this node. Cheaper than `Read` with `any_node`.
   * @param respond receives a view that is valid only during the callback, undefined if the key does not exist, or null
   *   if the call failed or there is no leader.
   */
  readKey(
    read: Range,
    controller: MprpcController,
    respond: (found: Version | undefined | null) => void,
  ): void {
    const { state, access, busyKeys, options, reads } = this.#config;
    const fail = (): void => respond(null);
    const invalid = checkKey(read.key, options.maxKeyBytes);
    if (invalid !== null) return rejectCall(controller, fail, RpcStatus.INVALID_ARGUMENT, invalid);
    reads.whenRecent(0, (ageMs) => {
      if (ageMs < 0) return respond(null);
      const rejection = access.authorizeRead([read], controller);
      if (rejection !== null) return rejectCall(controller, fail, rejection.status, rejection.text);
      busyKeys.add("reads", [read]);
      const found = state.machine.data.newest(read.key);
      access.chargeReply(found?.value.length ?? 0, controller);
      respond(found);
    });
  }

  #read(request: ReadRequest, controller: MprpcController, done: ReplyCallback): void {
    const { state, access, busyKeys } = this.#config;
    const rejection = access.authorizeRead(request.reads, controller);
    if (rejection !== null) return rejectCall(controller, done, rejection.status, rejection.text);
    busyKeys.add("reads", request.reads);
    const { machine } = state;
    const { floor, revision: newest } = machine.data;
    const revision = request.revision === 0 ? newest : request.revision;
    if (revision > newest) return done(createReply(Outcome.futureRevision, newest));
    if (revision < floor) return done(createReply(Outcome.compacted, floor));
    const { reads } = request;
    const reading = readRanges(machine, reads, revision, this.#readOptions);
    const respond = (results: ByteWriter | null): void => {
      if (results === null) return done(createReply(Outcome.compacted, machine.data.floor));
      access.chargeReply(results.length, controller);
      const history = machine.isNative ? machine.clusterVersion.id : noBytes;
      done({ outcome: Outcome.ok, revision, results, history } satisfies KvReplyInit);
    };
    // Skip time slicing for a single key: reading the clock would cost more than the read.
    const results = reads.length === 1 && reads[0]!.end.length === 0 ? reading.next() : undefined;
    if (results === undefined) this.#finish(reading, controller, done, respond);
    else respond(results);
  }

  get #readOptions(): { maxBytes: number; timeMs: number } {
    return { maxBytes: maxReplyBytes, timeMs: this.#config.clock.estimateMs };
  }

  /** Completes a read in time slices. `respond` receives null if the revision is compacted in the meantime. */
  #finish(
    reading: IncrementalRead,
    controller: MprpcController,
    done: ReplyCallback,
    respond: (results: ByteWriter | null) => void,
  ): void {
    this.#config.slicedReads.run((isTimeUp) => {
      if (controller.isCanceled()) {
        done(null);
        return true;
      }
      const results = reading.next(isTimeUp);
      if (results === undefined) return false;
      respond(results);
      return true;
    });
  }

  // --- KeepAlive

  #KeepAlive(request: KeepAliveRequest, controller: MprpcController, done: ReplyCallback): void {
    const invalid = checkKeepAlive(request);
    if (invalid !== null) return rejectCall(controller, done, RpcStatus.INVALID_ARGUMENT, invalid);
    const { raft, access, keepAlives, newLeader } = this.#config;
    const { isLeader, term } = raft.getState();
    if (isLeader && !newLeader.isReady(term))
      return newLeader.whenReady(() => this.#KeepAlive(request, controller, done));
    const rejection = isLeader ? access.authorizeLeases(request.leases, controller) : null;
    if (rejection !== null) return rejectCall(controller, done, rejection.status, rejection.text);
    keepAlives.call(request, done);
  }

  #replyWrongLeader(done: ReplyCallback): void {
    this.#config.redirects.redirect((leader) => done(wrongLeaderReply(leader)));
  }
}

type Responder = (outcome: PackedOutcome, done: ReplyCallback) => void;

/** A Write call that is waiting for its entry to be applied. */
class PendingTransaction extends PendingWrite {
  readonly #respond: Responder;

  constructor(controller: MprpcController, done: ReplyCallback, respond: Responder) {
    super(controller, done);
    this.#respond = respond;
  }

  applied(outcome: PackedOutcome): void {
    this.#respond(outcome, this.done);
  }

  wrongLeader(leader: number): void {
    this.done(wrongLeaderReply(leader));
  }
}

function replyWithoutResults(packed: PackedOutcome, done: ReplyCallback): void {
  done(createReply(unpackOutcome(packed), unpackRevision(packed)));
}

function createReply(
  outcome: Outcome,
  revision: number,
  results: ByteWriter | readonly Result[] = noResults,
): KvReplyInit {
  return { outcome, leader: 0, revision, results };
}

function wrongLeaderReply(leader: number): KvReplyInit {
  return { outcome: Outcome.wrongLeader, leader, revision: 0, results: noResults };
}

/** Converts the write to an `Op`. Returns null unless it is a single plain put or append. */
function toOp(request: WriteRequest, owner: Uint8Array, logTimeMs: number): Op | null {
  const { clientId, requestId, firstUnfinished, compares, operations, otherwise } = request;
  const [operation] = operations;
  if (operation === undefined || operations.length + compares.length + otherwise.length > 1)
    return null;
  const { kind, key, value, lease, ttlMs, keepValue, keepLease, previous } = operation;
  if (kind !== OperationKind.put && kind !== OperationKind.append) return null;
  if (lease.length > 0 || ttlMs > 0 || keepValue || keepLease || previous) return null;
  const name = kind === OperationKind.put ? "Put" : "Append";
  return { operation: name, key, value, clientId, owner, requestId, firstUnfinished, logTimeMs };
}
