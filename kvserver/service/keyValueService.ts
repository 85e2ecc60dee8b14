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
import { refuse } from "../../rpc/server/refuse.js";
import { encodeWrite } from "../op/entries.js";
import type { Op } from "../op/op.js";
import { outcomeOf, revisionOf, type PackedOutcome } from "../state/packedOutcome.js";
import { hasResult, readRanges, readResults, type Reading } from "../state/results.js";
import type { Version } from "../store/versionedStore.js";
import { encodedWatchMethod } from "../watch/events.js";
import type { WatchHub } from "../watch/watchHub.js";
import type { KeepAlives } from "./keepAlives.js";
import { checkKeepAlive, checkRead, checkWatch, checkWrite } from "./keyValueChecks.js";
import { PendingWrite, type Done } from "./proposals.js";
import { maxRequestBytesInFlight, type ServiceParts } from "./serviceParts.js";
import { checkKey } from "./refusals.js";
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
    done: Done,
  ): void {
    switch (method.name) {
      case "Write":
        return this.#Write(request as ReceivedWrite, controller, done);
      case "Read":
        return this.#Read(request as ReadRequest, controller, done);
      case "KeepAlive":
        return this.#KeepAlive(request as KeepAliveRequest, controller, done);
      default:
        return refuse(controller, done, RpcStatus.UNIMPLEMENTED, `unknown method ${method.name}`);
    }
  }

  /** Watch is the only streaming method. */
  callStream(
    _method: MethodDescriptor,
    controller: MprpcController,
    request: unknown,
  ): StreamSource {
    const { options, watches, access } = this.#config;
    const wrong = checkWatch(request as WatchRequest, options.maxKeyBytes);
    if (wrong !== null) throw new RpcError(RpcStatus.INVALID_ARGUMENT, wrong);
    const refusal = access.refusalOfWatch(request as WatchRequest, controller);
    if (refusal !== null) throw new RpcError(refusal.status, refusal.text);
    return watches.watch(request as WatchRequest, controller, access);
  }

  // --- Write

  #Write(request: ReceivedWrite, controller: MprpcController, done: Done): void {
    const { raft, options, state, clock, dataLimit, proposals, access, newLeader } = this.#config;
    const wrong = checkWrite(request, options.maxKeyBytes);
    if (wrong !== null) return refuse(controller, done, RpcStatus.INVALID_ARGUMENT, wrong);
    const { isLeader, term } = raft.getState();
    if (!isLeader) return this.#answerWrongLeader(done);
    if (!newLeader.isReady(term))
      return newLeader.whenReady(() => this.#Write(request, controller, done));
    const refusal = access.refusalOfWrite(request, controller);
    if (refusal !== null) return refuse(controller, done, refusal.status, refusal.text);
    this.#config.busyKeys.add("writes", request.operations);
    const write = new PendingTransaction(controller, done, this.#answerTo(request, controller));
    if (raft.clusterVersion < nativeVersion) return this.#writeOp(request, write);
    const { clientId, requestId, firstUnfinished } = request;
    const known = state.machine.sessions.lookup(clientId, requestId, firstUnfinished);
    if (known !== null) return write.applied(known);
    const full = dataLimit.refusalOf(state, request, access.userOf(controller).read);
    if (full !== null) return write.failForNow(RpcStatus.RESOURCE_EXHAUSTED, full);
    proposals.propose(encodeWrite(clock.timeMs, request.encoded), write);
  }

  /** Returns the function that builds the reply once the write has been applied. */
  #answerTo(request: WriteRequest, controller: MprpcController): Answer {
    const hasResults = request.operations.some(hasResult);
    if (!hasResults && !request.otherwise.some(hasResult)) return answerWithoutResults;
    return (packed, done) => {
      if (!hasResults && outcomeOf(packed) === Outcome.ok)
        return answerWithoutResults(packed, done);
      const reading = readResults(this.#config.state.machine, request, packed, this.#readOptions);
      const answer = (results: ByteWriter | null): void => {
        this.#config.access.replied(results?.length ?? 0, controller);
        // For a late retry the results may have been compacted. Still report the outcome.
        done(replyOf(outcomeOf(packed), revisionOf(packed), results ?? noResults));
      };
      // Start reading synchronously, before later writes can evict this revision from the history.
      const results = reading.next();
      if (results === undefined) this.#finish(reading, controller, done, answer);
      else answer(results);
    };
  }

  /** Proposes the write as an `Op`, because the log has no transactions in C++-compatible mode. */
  #writeOp(request: WriteRequest, write: PendingWrite): void {
    const { clock, writeOp } = this.#config;
    const op = opOf(request, clock.timeMs);
    if (op !== null) return writeOp(op, write);
    const text =
      "a cluster in C++-compatible mode (a node has commandCodec=boost) accepts only single puts and appends, without leases or TTLs";
    write.refuse(RpcStatus.FAILED_PRECONDITION, text);
  }

  // --- Read

  #Read(request: ReadRequest, controller: MprpcController, done: Done): void {
    const { options, raft, state, reads } = this.#config;
    const isForAnyNode = request.anyNode || request.maxAgeMs > 0;
    const wrong = checkRead(request, options.maxKeyBytes);
    if (wrong !== null) return refuse(controller, done, RpcStatus.INVALID_ARGUMENT, wrong);
    // Wait for the first entry: the state is empty at startup and while a snapshot is being installed.
    if (request.stale) return state.whenApplied(1, () => this.#read(request, controller, done));
    // Past revisions are immutable, so reading one needs no quorum check.
    const { revision } = request;
    const { data } = state.machine;
    const isPast = revision > 0 && revision <= data.revision;
    if (isPast && (isForAnyNode || raft.getState().isLeader))
      return this.#read(request, controller, done);
    if (isForAnyNode) {
      // The requested revision may exist on other nodes, so catch up fully before reporting it as a future one.
      const maxAgeMs = revision > 0 ? 0 : request.maxAgeMs;
      return reads.whenRecent(maxAgeMs, (ageMs) => {
        if (ageMs < 0) this.#answerWrongLeader(done);
        else this.#read(request, controller, (reply) => done(reply && { ...reply, ageMs }));
      });
    }
    reads.whenUpToDate((isLeader) => {
      if (isLeader) this.#read(request, controller, done);
      else this.#answerWrongLeader(done);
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
    answer: (found: Version | undefined | null) => void,
  ): void {
    const { state, access, busyKeys, options, reads } = this.#config;
    const fail = (): void => answer(null);
    const wrong = checkKey(read.key, options.maxKeyBytes);
    if (wrong !== null) return refuse(controller, fail, RpcStatus.INVALID_ARGUMENT, wrong);
    reads.whenRecent(0, (ageMs) => {
      if (ageMs < 0) return answer(null);
      const refusal = access.refusalOfRead([read], controller);
      if (refusal !== null) return refuse(controller, fail, refusal.status, refusal.text);
      busyKeys.add("reads", [read]);
      const found = state.machine.data.newest(read.key);
      access.replied(found?.value.length ?? 0, controller);
      answer(found);
    });
  }

  #read(request: ReadRequest, controller: MprpcController, done: Done): void {
    const { state, access, busyKeys } = this.#config;
    const refusal = access.refusalOfRead(request.reads, controller);
    if (refusal !== null) return refuse(controller, done, refusal.status, refusal.text);
    busyKeys.add("reads", request.reads);
    const { machine } = state;
    const { floor, revision: newest } = machine.data;
    const revision = request.revision === 0 ? newest : request.revision;
    if (revision > newest) return done(replyOf(Outcome.revisionAhead, newest));
    if (revision < floor) return done(replyOf(Outcome.revisionGone, floor));
    const { reads } = request;
    const reading = readRanges(machine, reads, revision, this.#readOptions);
    const answer = (results: ByteWriter | null): void => {
      if (results === null) return done(replyOf(Outcome.revisionGone, machine.data.floor));
      access.replied(results.length, controller);
      const history = machine.isNative ? machine.clusterVersion.id : noBytes;
      done({ outcome: Outcome.ok, revision, results, history } satisfies KvReplyInit);
    };
    // Skip time slicing for a single key: reading the clock would cost more than the read.
    const results = reads.length === 1 && reads[0]!.end.length === 0 ? reading.next() : undefined;
    if (results === undefined) this.#finish(reading, controller, done, answer);
    else answer(results);
  }

  get #readOptions(): { maxBytes: number; timeMs: number } {
    return { maxBytes: maxReplyBytes, timeMs: this.#config.clock.estimateMs };
  }

  /** Completes a read in time slices. `respond` receives null if the revision is compacted in the meantime. */
  #finish(
    reading: Reading,
    controller: MprpcController,
    done: Done,
    answer: (results: ByteWriter | null) => void,
  ): void {
    this.#config.slicedReads.run((isTimeUp) => {
      if (controller.isCanceled()) {
        done(null);
        return true;
      }
      const results = reading.next(isTimeUp);
      if (results === undefined) return false;
      answer(results);
      return true;
    });
  }

  // --- KeepAlive

  #KeepAlive(request: KeepAliveRequest, controller: MprpcController, done: Done): void {
    const wrong = checkKeepAlive(request);
    if (wrong !== null) return refuse(controller, done, RpcStatus.INVALID_ARGUMENT, wrong);
    const { raft, access, keepAlives, newLeader } = this.#config;
    const { isLeader, term } = raft.getState();
    if (isLeader && !newLeader.isReady(term))
      return newLeader.whenReady(() => this.#KeepAlive(request, controller, done));
    const refusal = isLeader ? access.refusalOfLeases(request.leases, controller) : null;
    if (refusal !== null) return refuse(controller, done, refusal.status, refusal.text);
    keepAlives.call(request, done);
  }

  #answerWrongLeader(done: Done): void {
    this.#config.redirects.redirect((leader) => done(wrongLeaderReply(leader)));
  }
}

type Answer = (outcome: PackedOutcome, done: Done) => void;

/** A Write call that is waiting for its entry to be applied. */
class PendingTransaction extends PendingWrite {
  readonly #answer: Answer;

  constructor(controller: MprpcController, done: Done, answer: Answer) {
    super(controller, done);
    this.#answer = answer;
  }

  applied(outcome: PackedOutcome): void {
    this.#answer(outcome, this.done);
  }

  wrongLeader(leader: number): void {
    this.done(wrongLeaderReply(leader));
  }
}

function answerWithoutResults(packed: PackedOutcome, done: Done): void {
  done(replyOf(outcomeOf(packed), revisionOf(packed)));
}

function replyOf(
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
function opOf(request: WriteRequest, logTimeMs: number): Op | null {
  const { clientId, requestId, firstUnfinished, compares, operations, otherwise } = request;
  const [operation] = operations;
  if (operation === undefined || operations.length + compares.length + otherwise.length > 1)
    return null;
  const { kind, key, value, lease, ttlMs, keepValue, keepLease, previous } = operation;
  if (kind !== OperationKind.put && kind !== OperationKind.append) return null;
  if (lease.length > 0 || ttlMs > 0 || keepValue || keepLease || previous) return null;
  const name = kind === OperationKind.put ? "Put" : "Append";
  return { operation: name, key, value, clientId, requestId, firstUnfinished, logTimeMs };
}
