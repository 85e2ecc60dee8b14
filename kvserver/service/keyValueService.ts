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
  /** Logs a put or append as an `Op`, for the C++-compatible mode. */
  readonly writeOp: (op: Op, write: PendingWrite) => void;
}

/** Bytes of all results in one reply. A first entry may be larger. */
const maxReplyBytes = 512 * 1024;
const noResults: readonly Result[] = [];

/**
 * The service `KeyValue` of one node: see proto/keyValue.proto.
 *
 *     Write     -> checks -> log -> KvStateMachine -> results from the store -> reply
 *     Read      -> is this node up to date? -> the store at one revision -> reply
 *     KeepAlive -> the leases, as the leader knows them -> reply
 *     Watch     -> WatchHub -> many replies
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
        return refuse(controller, done, RpcStatus.UNIMPLEMENTED, `no method ${method.name}`);
    }
  }

  /** The only stream is Watch. */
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

  /** Answers a write that was carried out. */
  #answerTo(request: WriteRequest, controller: MprpcController): Answer {
    const hasResults = request.operations.some(hasResult);
    if (!hasResults && !request.otherwise.some(hasResult)) return answerWithoutResults;
    return (packed, done) => {
      if (!hasResults && outcomeOf(packed) === Outcome.ok)
        return answerWithoutResults(packed, done);
      const reading = readResults(this.#config.state.machine, request, packed, this.#readOptions);
      const answer = (results: ByteWriter | null): void => {
        this.#config.access.replied(results?.length ?? 0, controller);
        // The results of an old write may be gone. Its outcome is still worth an answer.
        done(replyOf(outcomeOf(packed), revisionOf(packed), results ?? noResults));
      };
      // At once, because the next writes may push this revision out of the history.
      const results = reading.next();
      if (results === undefined) this.#finish(reading, controller, done, answer);
      else answer(results);
    };
  }

  /** A C++-compatible log has no transactions. */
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
    // The state is empty until the first entry, also while a snapshot is being installed.
    if (request.stale) return state.whenApplied(1, () => this.#read(request, controller, done));
    // What a node has applied of the past never changes, so this needs no other node.
    const { revision } = request;
    const { data } = state.machine;
    const isPast = revision > 0 && revision <= data.revision;
    if (isPast && (isForAnyNode || raft.getState().isLeader))
      return this.#read(request, controller, done);
    if (isForAnyNode) {
      // Other nodes may have reached a revision that this one does not know yet.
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
   * Reads one key for another service of this node, with less work than `Read` with `any_node`.
   * @param answer gets a view that is valid until it returns; undefined: there is no such key; null: the
   * controller has failed, or the node knows no leader.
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
    // One key takes less time than measuring how long it takes.
    const results = reads.length === 1 && reads[0]!.end.length === 0 ? reading.next() : undefined;
    if (results === undefined) this.#finish(reading, controller, done, answer);
    else answer(results);
  }

  get #readOptions(): { maxBytes: number; timeMs: number } {
    return { maxBytes: maxReplyBytes, timeMs: this.#config.clock.estimateMs };
  }

  /** Reads in slices. `answer` gets null when the history no longer reaches back far enough. */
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

/** A call of Write. */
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

/** The write as an `Op`, or null if that has no form for it. */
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
