import { hasLeader } from "../../cluster/replica/linearizableReads.js";
import { notLeaderError, RequestError, type RequestCallback } from "../../cluster/requestError.js";
import { getErrorMessage } from "../../lib/errors.js";
import { bytesPerRequest, getScheduler } from "../../lib/scheduler.js";
import { queueMicrotask } from "../../lib/timers.js";
import {
  OperationKind,
  Outcome,
  type KeepAliveReply,
  type KeepAliveRequest,
  type ReadRequest,
  type WatchRequest,
  type WriteRequest,
} from "../../proto/keyValue.js";
import {
  keepAliveMethod,
  type Init,
  type ReceivedBatch,
  type ReceivedWrite,
} from "../../proto/keyValueCodecs.js";
import { none } from "../../proto/keyValueParts.js";
import { replicated } from "../../proto/limits.js";
import { createOperation, toReceivedWrite } from "../../proto/writeRequestCodec.js";
import { nativeVersion } from "../../raft/core/index.js";
import type { MethodDescriptor, StreamSource } from "../../rpc/service.js";
import { maxTransferMs } from "../../rpc/options.js";
import { RpcError, RpcStatus } from "../../rpc/status.js";
import type { MprpcController } from "../../rpc/mprpcController.js";
import type { AccessCheck } from "./accessControl.js";
import { checkLeases, checkReads, checkTxn, checkWriter } from "../state/users/permissions.js";
import { encodeSessionOp, encodeWriteOp, type OpRules } from "../state/cpp/opEntries.js";
import type { BatchOutput } from "../state/kvStateMachine.js";
import {
  batchKind,
  decodeWrite,
  encodeSession,
  encodeWrite,
  SessionAction,
} from "../state/log/entries.js";
import { canWrite, hasResults } from "../state/log/operationRules.js";
import {
  packOutcome,
  revisionBefore,
  unpackOutcome,
  unpackRevision,
  type PackedOutcome,
} from "../state/packedOutcome.js";
import { countResultBytes, Output } from "../state/results.js";
import type {
  Authorization,
  LeaseListing,
  LeaseListingRequest,
  LeaseQuery,
  LeaseReply,
  RequestOptions,
  ResultOptions,
  Store,
  StoreReply,
  StoreStatus,
} from "../store.js";
import type { WatchOptions } from "../watch/events.js";
import type { WatchAccess } from "../watch/watcher.js";
import type { KeepAlives, KeepAlivesConfig } from "./keepAlives.js";
import {
  checkBatch,
  checkKeepAlive,
  checkRead,
  checkWatch,
  checkWrite,
  checkClientId,
} from "./validation.js";
import type { KeyExpiry } from "./keyExpiry.js";
import { describeLeases } from "./leaseReads.js";
import { LocalReads, type LocalRead } from "./localReads.js";
import type { PendingRequest } from "../../cluster/replica/pendingRequests.js";
import { ResultMemory } from "./resultMemory.js";
import type { ServiceParts } from "./serviceParts.js";

export interface ReplicatedStoreConfig
  extends KeepAlivesConfig, Pick<ServiceParts, "access" | "watches" | "wallClock"> {
  readonly keepAlives: KeepAlives;
  readonly keyExpiry: KeyExpiry;
  readonly compatibility: OpRules;
}

/** A write from its arrival until its reply. */
interface Write {
  readonly txn: ReceivedWrite;
  readonly request: PendingRequest<StoreReply>;
  readonly options: ResultOptions;
}

/** The same for a batch of writes. */
interface Batch extends ReceivedBatch {
  readonly request: PendingRequest<readonly StoreReply[]>;
  readonly options: ResultOptions;
}

const retriedStatuses = new Set<RpcStatus>([
  RpcStatus.UNAVAILABLE,
  RpcStatus.DEADLINE_EXCEEDED,
  RpcStatus.CANCELLED,
]);

const deniedAtApply = RequestError.of(
  "denied",
  "the user lacked a permission when the write was applied",
);

/** Bounds the waits that outlive their requests on a node that has stopped applying the log. */
const maxBarrierWaits = 262_144;
/** Authorizing a cheaper request takes less time than receiving it did. */
const minPacedCost = 16;

/**
 * Implements `Store`.
 *
 *     write   validate -> authorize -> Proposals -> leader's log -> this node applies: authorize, evaluate -> reply
 *     read    validate -> read barrier -> KeyExpiry -> authorize -> LocalReads -> reply
 *
 * The state machine decides whether a write is allowed. The earlier check only keeps denied writes out of the log.
 */
export class ReplicatedStore implements Store {
  /** Total number of authorized reads, from all front ends. Each key or range of a Read request counts. */
  readCount = 0;
  readonly #config: ReplicatedStoreConfig;
  readonly #memory: ResultMemory;
  readonly #localReads: LocalReads;
  readonly #watchAccess: WatchAccess;
  #barrierWaits = 0;

  constructor(config: ReplicatedStoreConfig) {
    this.#config = config;
    this.#memory = new ResultMemory(config.options.maxResultBytes);
    this.#localReads = new LocalReads(config, this.#memory);
    const { access } = config;
    this.#watchAccess = {
      getUser: (controller) => access.getUser(controller),
      memory: this.#memory,
    };
  }

  get revision(): number {
    const { state } = this.#config;
    return state.isLoaded ? state.machine.data.revision : 0;
  }

  get historyId(): Uint8Array {
    return this.#config.state.machine.clusterVersion.id;
  }

  getStatus(): StoreStatus {
    const { data, dataBytes, users, access } = this.#config.state.machine;
    return {
      compactedRevision: data.compactedRevision,
      oldestRevision: data.floor,
      dataBytes,
      historyBytes: data.historyBytes,
      isAuthEnabled: users.isAuthEnabled,
      accessRevision: access.revision,
    };
  }

  authorize(
    { method, allows, consistency }: Authorization,
    controller: MprpcController,
    done: RequestCallback<null>,
  ): void {
    const { state, access, reads, requests } = this.#config;
    const check: AccessCheck = (user) =>
      allows(user) ? null : { permission: "admin", target: method };
    const isLocal = consistency === "local" && state.isLoaded && reads.hasCaughtUp;
    if (isLocal && access.wouldAllow(check, controller)) return done(null);
    const request = requests.add(controller, done);
    const decide = (): void => {
      if (this.#isAllowed(method, check, request)) request.finish(null);
    };
    this.#barrier(true, 0, request, { isBestEffort: consistency !== "linearizable" }, decide);
  }

  txn(
    init: Init<WriteRequest>,
    controller: MprpcController,
    options: ResultOptions,
    done: RequestCallback<StoreReply>,
  ): void {
    let txn: ReceivedWrite;
    try {
      txn = toReceivedWrite(init);
    } catch (error) {
      return done(RequestError.of("invalid", getErrorMessage(error)));
    }
    const { raft, state, access, requests } = this.#config;
    const invalid = checkWrite(txn, this.#config.options.maxKeyBytes);
    if (invalid !== null) return done(RequestError.of("invalid", invalid));
    const request = requests.add(controller, done);
    const check: AccessCheck = (user) => checkTxn(txn, user, state.machine);
    if (!canWrite(txn)) {
      const consistency = { stale: options.stale === true, anyNode: false, maxAgeMs: 0 };
      const serve = this.#pace(txn.encoded.length / bytesPerRequest, request, () => {
        if (this.#mayRead(check, request)) this.#read(txn, check, 0, 0, request, options);
      });
      return this.#whenReadable({ ...consistency, revision: 0 }, request, options, serve);
    }
    if (options.redirects === true && !raft.getState().isLeader)
      return request.finish(notLeaderError);
    // Clients without a session, such as etcd's and the C++ clerk, rely on a fixed timeout.
    if (txn.firstUnfinished > 0) this.#allowForReplication(request, txn.encoded.length);
    const write = { txn, request, options };
    // Skip the closure in the common case.
    if (access.isUnrestricted(controller)) return this.#write(write);
    this.#authorize("Write", check, txn.encoded.length, request, options, () => this.#write(write));
  }

  batch(
    { writes, encoded }: ReceivedBatch,
    controller: MprpcController,
    options: ResultOptions,
    done: RequestCallback<readonly StoreReply[]>,
  ): void {
    const { raft, state, requests } = this.#config;
    const invalid = checkBatch(writes, this.#config.options.maxKeyBytes);
    if (invalid !== null) return done(RequestError.of("invalid", invalid));
    if (options.redirects === true && !raft.getState().isLeader) return done(notLeaderError);
    if (raft.clusterVersion < nativeVersion)
      return done(
        RequestError.of("unsupported", "a cluster in C++-compatible mode accepts no batches"),
      );
    const request = requests.add(controller, done);
    this.#allowForReplication(request, encoded.length);
    // Checking the writes as one transaction bounds the work of the check.
    const check: AccessCheck = (user) =>
      checkTxn(concatenate(writes), user, state.machine) ?? checkWriter(user);
    this.#authorize("WriteBatch", check, encoded.length, request, options, () =>
      this.#writeBatch({ writes, encoded, request, options }),
    );
  }

  range(
    message: ReadRequest,
    controller: MprpcController,
    options: ResultOptions,
    done: RequestCallback<StoreReply>,
  ): void {
    const invalid = checkRead(message, this.#config.options.maxKeyBytes);
    if (invalid !== null) return done(RequestError.of("invalid", invalid));
    const request = this.#config.requests.add(controller, done);
    const { reads, revision } = message;
    const serve = this.#pace(reads.length, request, (ageMs) => {
      const check: AccessCheck = (user) => checkReads(reads, user);
      if (!this.#mayRead(check, request, Math.max(1, reads.length))) return;
      const isLatest = reads.length > 0 && revision === 0;
      const results = isLatest ? this.#localReads.readKeys(reads, request, options) : null;
      if (results !== null)
        return request.finish({
          outcome: Outcome.ok,
          revision: results[0]!.revision,
          results,
          ageMs,
        });
      const operations = reads.map((read) => ({ ...createOperation(OperationKind.read), read }));
      const txn = { compares: none, operations, otherwise: none };
      this.#read(txn, check, revision, ageMs, request, options);
    });
    this.#whenReadable(message, request, options, serve);
  }

  watch(
    request: WatchRequest,
    controller: MprpcController,
    watchOptions?: WatchOptions,
  ): StreamSource {
    const { options, watches, access } = this.#config;
    const invalid = checkWatch(request, options.maxKeyBytes);
    if (invalid !== null) throw RequestError.of("invalid", invalid);
    const rejection = access.authorizeWatch(request, controller);
    if (rejection !== null) throw rejection;
    return watches.watch(request, controller, this.#watchAccess, watchOptions);
  }

  requestWatchProgress(watches: Iterable<StreamSource>, report: (revision: number) => void): void {
    this.#config.watches.requestProgress(watches, report);
  }

  keepAlive(
    message: KeepAliveRequest,
    controller: MprpcController,
    options: RequestOptions,
    done: RequestCallback<readonly number[]>,
  ): void {
    const invalid = checkKeepAlive(message);
    if (invalid !== null) return done(RequestError.of("invalid", invalid));
    this.#keepAlive(message, this.#config.requests.add(controller, done), options);
  }

  readLeases(
    query: LeaseQuery,
    controller: MprpcController,
    options: ResultOptions,
    done: RequestCallback<LeaseReply>,
  ): void {
    const request = this.#config.requests.add(controller, done);
    const consistency = { stale: options.stale === true, anyNode: false, maxAgeMs: 0, revision: 0 };
    this.#whenReadable(consistency, request, options, () => {
      if (this.#mayRead(() => null, request)) this.#localReads.readLeases(query, request, options);
    });
  }

  describeLeases(
    query: LeaseListingRequest,
    controller: MprpcController,
    done: RequestCallback<LeaseListing>,
  ): void {
    const { state, clock, access, requests } = this.#config;
    const request = requests.add(controller, done);
    const serve = (): void => {
      if (state.isApplying || !state.isLoaded) return requests.retry(request, serve);
      if (!this.#mayRead(() => null, request)) return;
      const user = access.getUser(controller);
      request.finish(describeLeases(state.machine, query, user, clock.estimateMs));
    };
    this.#whenReadable({ ...query, anyNode: true, maxAgeMs: 0, revision: 0 }, request, {}, serve);
  }

  callLeader<Req, Res>(
    method: MethodDescriptor<Req, Res>,
    message: Req,
    controller: MprpcController,
    done: RequestCallback<Res>,
  ): void {
    const request = this.#config.requests.add(controller, done);
    this.#callLeader(method, message, request, (reply) => request.finish(reply));
  }

  openSession(
    clientId: Uint8Array,
    controller: MprpcController,
    requestOptions: RequestOptions,
    done: RequestCallback<Outcome>,
  ): void {
    const { raft, compatibility } = this.#config;
    const invalid = clientId.length === 0 ? "the client ID is empty" : checkClientId(clientId);
    if (invalid !== null) return done(RequestError.of("invalid", invalid));
    // A session's writes may be logged out of order, and C++ nodes would skip some of them.
    if (compatibility.allowsCppNodes) {
      const text = "sessions are not supported in a cluster with C++ nodes (commandCodec=boost)";
      return done(RequestError.of("unsupported", text));
    }
    if (requestOptions.redirects === true && !raft.getState().isLeader) return done(notLeaderError);
    this.changeSession(SessionAction.open, clientId, controller, requestOptions, done);
  }

  /** Logs a Session entry, and calls `done` when this node has applied it. */
  changeSession(
    action: SessionAction,
    clientId: Uint8Array,
    controller: MprpcController,
    options: RequestOptions,
    done: RequestCallback<Outcome>,
  ): void {
    const { raft, access, clock, requests, proposals } = this.#config;
    const request = requests.add(controller, done);
    this.#whenCurrent(request, options, () => {
      if (!this.#isAllowed("OpenSession", checkWriter, request)) return;
      const isNative = raft.clusterVersion >= nativeVersion;
      const command = isNative
        ? encodeSession({ action, credential: access.getCredential(controller), clientId })
        : encodeSessionOp(action, clientId, clock.timeMs);
      const applied = (packed: PackedOutcome): void => {
        const outcome = unpackOutcome(packed);
        request.finish(outcome === Outcome.denied ? deniedAtApply : outcome);
      };
      const leaderOnly = options.redirects === true || !isNative;
      proposals.propose({ request, command, leaderOnly, output: null, applied });
    });
  }

  // --- consistency

  /** Like `#whenRecent`, but also waits for the deletion of overdue keys, of which a start or a sleep may leave many. */
  #whenReadable(
    consistency: Omit<ReadRequest, "reads">,
    request: PendingRequest,
    options: RequestOptions,
    serve: (ageMs: number) => void,
    cutoffMs = this.#config.keyExpiry.readCutoffMs,
  ): void {
    const { keyExpiry, requests } = this.#config;
    const { stale, maxAgeMs, revision } = consistency;
    this.#whenRecent(consistency, request, options, (ageMs) => {
      if (revision > 0 || keyExpiry.expire(cutoffMs)) return serve(ageMs);
      // These reads must remain available without a quorum.
      if ((stale || maxAgeMs > 0) && !keyExpiry.isProgressing) return serve(ageMs);
      requests.retry(request, () =>
        this.#whenReadable(consistency, request, options, serve, cutoffMs),
      );
    });
  }

  /** Calls `serve` with the state's staleness once it is as recent as the request demands. */
  #whenRecent(
    { stale, anyNode, maxAgeMs, revision }: Omit<ReadRequest, "reads">,
    request: PendingRequest,
    options: RequestOptions,
    serve: (ageMs: number) => void,
  ): void {
    const { raft } = this.#config;
    const isForAnyNode = anyNode || maxAgeMs > 0 || options.redirects !== true;
    // Past revisions are immutable, so reading one needs no quorum.
    const isPast = revision > 0 && revision <= this.revision;
    if (isPast && (isForAnyNode || raft.getState().isLeader)) return serve(0);
    if (stale) return this.#whenLoaded(request, () => serve(0));
    // Other nodes may already have the requested revision, so catch up before rejecting it as a future revision.
    this.#barrier(isForAnyNode, revision > 0 ? 0 : maxAgeMs, request, options, serve);
  }

  /**
   * Any number of requests may pass a barrier at once, so a large one is authorized only in a tick with budget left.
   * @param cost the work of `serve`, in requests.
   */
  #pace(
    cost: number,
    request: PendingRequest,
    serve: (ageMs: number) => void,
  ): (ageMs: number) => void {
    if (cost < minPacedCost) return serve;
    const scheduler = getScheduler(this.#config.environment);
    const charge = (ageMs: number): void => {
      serve(ageMs);
      scheduler.spend(Math.ceil(cost));
    };
    return (ageMs) => {
      if (scheduler.spend(Math.ceil(cost))) return serve(ageMs);
      scheduler.wait(() => {
        if (!request.isFinished) this.#whenLoaded(request, () => charge(ageMs));
      });
    };
  }

  /** The state is incomplete at startup and while a snapshot is being installed. */
  #whenLoaded(request: PendingRequest, serve: () => void): void {
    const { state, requests } = this.#config;
    if (state.isLoaded) serve();
    else requests.retry(request, () => this.#whenLoaded(request, serve));
  }

  /** With `isBestEffort`, a node that has no leader serves the request as soon as it has nothing left to load. */
  #barrier(
    isForAnyNode: boolean,
    maxAgeMs: number,
    request: PendingRequest,
    options: RequestOptions & { readonly isBestEffort?: boolean },
    serve: (ageMs: number) => void,
  ): void {
    const { raft, state, reads, requests } = this.#config;
    if (options.isBestEffort === true && !hasLeader(raft) && state.loading === "") return serve(0);
    if (this.#barrierWaits === maxBarrierWaits)
      return request.finish(
        RequestError.of("overloaded", "too many requests are waiting for the log"),
      );
    this.#barrierWaits++;
    const passed = (ageMs: number | undefined): void => {
      this.#barrierWaits--;
      if (request.isFinished) return;
      if (ageMs !== undefined) serve(ageMs);
      else if (options.redirects === true) request.finish(notLeaderError);
      else requests.retry(request, () => this.#barrier(true, maxAgeMs, request, options, serve));
    };
    if (isForAnyNode) reads.whenRecent(maxAgeMs, passed);
    else reads.whenUpToDate((isLeader) => passed(isLeader ? 0 : undefined));
  }

  /** Calls `serve` once this node has applied all acknowledged changes to users and leases. */
  #whenCurrent(
    request: PendingRequest,
    options: RequestOptions,
    serve: (ageMs: number) => void,
  ): void {
    const { raft, state } = this.#config;
    const { isLeader, term } = raft.getState();
    if (isLeader && state.lastTerm === term) serve(0);
    else this.#barrier(options.redirects !== true, 0, request, options, serve);
  }

  // --- permissions

  /** A lagging node may not know yet that a request is allowed, so it catches up before it denies one. */
  #authorize(
    method: string,
    check: AccessCheck,
    bytes: number,
    request: PendingRequest,
    options: RequestOptions,
    serve: () => void,
  ): void {
    const decide = (): void => {
      if (this.#isAllowed(method, check, request)) serve();
    };
    if (!this.#config.access.wouldAllow(check, request.controller))
      this.#whenCurrent(request, options, this.#pace(bytes / bytesPerRequest, request, decide));
    else serve();
  }

  /** Finishes the request and returns false if it is rejected. */
  #isAllowed(method: string, check: AccessCheck, request: PendingRequest): boolean {
    const rejection = this.#config.access.check(method, check, request.controller);
    if (rejection !== null) request.finish(rejection);
    return rejection === null;
  }

  #mayRead(check: AccessCheck, request: PendingRequest, count = 1): boolean {
    const isAllowed = this.#isAllowed("Read", check, request);
    if (isAllowed) this.readCount += count;
    return isAllowed;
  }

  // --- reads and writes

  #read(
    txn: LocalRead["txn"],
    check: AccessCheck,
    revision: number,
    ageMs: number,
    request: PendingRequest<StoreReply>,
    options: ResultOptions,
  ): void {
    const done: LocalRead["done"] = (outcome, at, results) =>
      request.finish({ outcome, revision: at, results, ageMs });
    this.#localReads.run({ txn, check, revision, options, request, done });
  }

  /**
   * Extends a write's deadline by the time to send one copy per member: one to the leader, and one to each follower over
   * the leader's link. An earlier timeout would make the Clerk send the same bytes again over links that are already full.
   */
  #allowForReplication(request: PendingRequest, bytes: number): void {
    request.timeLeftMs += maxTransferMs(bytes * this.#config.raft.members.members.length);
  }

  #write(write: Write): void {
    const { raft, state, access, proposals } = this.#config;
    const { txn, request, options } = write;
    const { controller } = request;
    const { sessionOwner } = access.getUser(controller);
    const { clientId, requestId, firstUnfinished } = txn;
    const known = state.machine.sessions.lookup(clientId, requestId, firstUnfinished, sessionOwner);
    if (known !== null) return this.#reply(write, known, null);
    if (raft.clusterVersion < nativeVersion) return this.#writeOp(write);
    const limits = this.#localReads.getLimits(options);
    const command = encodeWrite(txn.encoded, access.getCredential(controller), limits);
    const leaderOnly = options.redirects === true;
    if (hasResults(txn)) return this.#writeWithResults(write, command, leaderOnly);
    // Does not retain the decoded request, for the reason given at `Attempt`.
    const applied = (packed: PackedOutcome): void => {
      if (unpackOutcome(packed) !== Outcome.denied) request.finish(createReply(packed, none));
      else request.finish(this.#explainDenial(decodeWrite(command), controller));
    };
    proposals.propose({ request, command, leaderOnly, output: null, applied });
  }

  #writeWithResults(write: Write, command: Uint8Array, leaderOnly: boolean): void {
    const { proposals } = this.#config;
    const { request, options } = write;
    const reservation = this.#memory.open(request.controller.origin);
    const output = new Output(options.format, reservation.reserve);
    const applied = (packed: PackedOutcome): void => {
      if (output.results === null) reservation.release();
      this.#reply(write, packed, output);
      reservation.releaseWhenSent();
    };
    proposals.propose({ request, command, leaderOnly, output, applied });
  }

  #writeBatch(batch: Batch): void {
    const { access, proposals } = this.#config;
    const { writes, encoded, request, options } = batch;
    const { controller } = request;
    const limits = this.#localReads.getLimits(options);
    const command = encodeWrite(encoded, access.getCredential(controller), limits, batchKind);
    const reservations = writes.map((txn) =>
      hasResults(txn) ? this.#memory.open(controller.origin) : null,
    );
    const outputs = reservations.map((it) => it && new Output(options.format, it.reserve));
    const output: BatchOutput = { outputs, outcomes: [] };
    const applied = (packed: PackedOutcome): void => {
      // The user's credential is no longer valid, so none of the writes was applied.
      if (unpackOutcome(packed) === Outcome.denied)
        return request.finish(this.#explainDenial(writes[0]!, controller));
      for (const [at, it] of outputs.entries())
        if (it?.results === null) reservations[at]!.release();
      this.#replyToBatch(batch, output);
      for (const it of reservations) it?.releaseWhenSent();
    };
    proposals.propose({
      request,
      command,
      leaderOnly: options.redirects === true,
      output,
      applied,
    });
  }

  /** Collects the replies in order. Only results that have to be recomputed make it wait. */
  #replyToBatch({ writes, request, options }: Batch, { outputs, outcomes }: BatchOutput): void {
    const { controller } = request;
    const replies: StoreReply[] = [];
    let bytes = 0;
    const add = (reply: StoreReply): void => {
      // This reports the denial to the audit log.
      if (reply.outcome === Outcome.denied)
        this.#explainDenial(writes[replies.length]!, controller);
      replies.push(reply);
      bytes += countResultBytes(reply.results ?? none);
    };
    const collect = (): void => {
      while (replies.length < outcomes.length && bytes < replicated.maxBatchResultBytes) {
        const at = replies.length;
        const reply = findReply(writes[at]!, outcomes[at]!, outputs[at]!);
        if (reply === null)
          return this.#recomputeResults(writes[at]!, outcomes[at]!, controller, options, resume);
        add(reply);
      }
      request.finish(replies);
    };
    const resume = (reply: StoreReply): void => {
      add(reply);
      // Large results must be sent before this callback returns. Otherwise, keep the stack from growing with the batch.
      if (bytes >= replicated.maxBatchResultBytes) request.finish(replies);
      else queueMicrotask(collect);
    };
    collect();
  }

  /** Logs the write as an `Op`, because the log has no transactions until the cluster version has been raised. */
  #writeOp(write: Write): void {
    const { raft, clock, compatibility, requests, proposals } = this.#config;
    const { txn, request } = write;
    // A follower that is catching up has not seen the version entry yet, and a new leader has not committed it.
    const isRaised = raft.consensus.log.versions.newest.version >= nativeVersion;
    if (isRaised || (!raft.getState().isLeader && !compatibility.allowsCppNodes))
      return requests.retry(request, () => this.#write(write));
    const applied = (packed: PackedOutcome): void => this.#reply(write, packed, null);
    const command = encodeWriteOp(txn, clock.timeMs, compatibility);
    if (command instanceof RequestError) return request.finish(command);
    // Expire sessions that were opened before C++ nodes joined the cluster.
    if (compatibility.allowsCppNodes && txn.firstUnfinished > 0)
      return applied(packOutcome(Outcome.sessionExpired, 0));
    proposals.propose({ request, command, leaderOnly: true, output: null, applied });
  }

  /** @param output the results that were captured when the entry was applied, if any. */
  #reply({ txn, request, options }: Write, packed: PackedOutcome, output: Output | null): void {
    const { controller } = request;
    if (unpackOutcome(packed) === Outcome.denied)
      return request.finish(this.#explainDenial(txn, controller));
    const reply = findReply(txn, packed, output);
    if (reply !== null) return request.finish(reply);
    request.timeLeftMs = Infinity;
    this.#recomputeResults(txn, packed, controller, options, (it) => request.finish(it));
  }

  /**
   * Replies to a retry, or to a write whose results did not fit in memory when it was applied. The results follow from
   * the state before the write. The outcome is reported even if they can't be produced in time.
   */
  #recomputeResults(
    txn: WriteRequest,
    packed: PackedOutcome,
    controller: MprpcController,
    options: ResultOptions,
    respond: (reply: StoreReply) => void,
  ): void {
    const { state, requests } = this.#config;
    const { data } = state.machine;
    const reply = (results: StoreReply["results"]): void => respond(createReply(packed, results));
    const [outcome, revision] = [unpackOutcome(packed), revisionBefore(packed)];
    if (revision < data.floor) return reply(null);
    const read = requests.add<StoreReply["results"]>(controller, (results) =>
      reply(results instanceof RequestError ? null : results),
    );
    read.unpin = data.pin(revision);
    const done: LocalRead["done"] = (again, _revision, results) =>
      read.finish(again === outcome ? results : null);
    const succeeded = outcome === Outcome.ok;
    this.#localReads.run({ txn, revision, succeeded, options, request: read, done });
  }

  #explainDenial(txn: WriteRequest, controller: MprpcController): RequestError {
    const { access, state } = this.#config;
    const check: AccessCheck = (user) =>
      checkTxn(txn, user, state.machine) ?? {
        permission: "write",
        target: "a key that the request affects",
      };
    return access.check("Write", check, controller) ?? deniedAtApply;
  }

  // --- calls that only the leader can serve

  #keepAlive(
    message: KeepAliveRequest,
    request: PendingRequest<readonly number[]>,
    options: RequestOptions,
  ): void {
    const { raft, state, access, keepAlives, requests } = this.#config;
    const received = ({ outcome, ttlMs }: KeepAliveReply): void => {
      if (outcome === Outcome.ok) request.finish(ttlMs);
      else if (options.redirects === true) request.finish(notLeaderError);
      else requests.retry(request, () => this.#keepAlive(message, request, options));
    };
    if (raft.getState().isLeader) {
      const check: AccessCheck = (user) =>
        message.queryOnly ? null : checkLeases(message.leases, user, state.machine);
      return this.#whenCurrent(request, options, () => {
        if (this.#isAllowed("KeepAlive", check, request)) keepAlives.call(message, received);
      });
    }
    if (options.redirects === true) return request.finish(notLeaderError);
    // Without access control, the leader need not know whose renewals it receives.
    const isOpen = !access.isAuthEnabled && access.isUnrestricted(request.controller);
    if (isOpen && state.machine.isNative && !message.queryOnly) keepAlives.call(message, received);
    else this.#callLeader(keepAliveMethod, message, request, received);
  }

  #callLeader<Req, Res>(
    method: MethodDescriptor<Req, Res>,
    message: Req,
    request: PendingRequest,
    received: (reply: Res) => void,
  ): void {
    const { access } = this.#config;
    const forward = (): void => this.#forward(method, message, request, received);
    // The leader cannot see how the client is connected, so this node decides whether it is authenticated.
    if (access.getUserForStatus(request.controller.origin).rejection === null) forward();
    else this.#authorize(method.name, () => null, 0, request, {}, forward);
  }

  #forward<Req, Res>(
    method: MethodDescriptor<Req, Res>,
    message: Req,
    request: PendingRequest,
    received: (reply: Res) => void,
  ): void {
    const { access, forwarding, requests } = this.#config;
    const { controller } = request;
    const client = { credential: access.getCredential(controller), peer: controller.peer };
    forwarding.callLeader(method, message, client, request.timeLeftMs).then(received, (error) => {
      if (error instanceof RpcError && !retriedStatuses.has(error.status))
        request.finish(RequestError.from(error));
      else requests.retry(request, () => this.#callLeader(method, message, request, received));
    });
  }
}

function concatenate(writes: readonly WriteRequest[]): WriteRequest {
  return {
    ...writes[0]!,
    compares: writes.flatMap((it) => it.compares),
    operations: writes.flatMap((it) => it.operations),
    otherwise: writes.flatMap((it) => it.otherwise),
  };
}

/** Returns the reply to a write that has been applied, or null if its results were not captured in `output`. */
function findReply(
  txn: WriteRequest,
  packed: PackedOutcome,
  output: Output | null,
): StoreReply | null {
  if (unpackOutcome(packed) > Outcome.comparedFalse || !hasResults(txn))
    return createReply(packed, none);
  return output?.results ? createReply(packed, output.results) : null;
}

function createReply(packed: PackedOutcome, results: StoreReply["results"]): StoreReply {
  return { outcome: unpackOutcome(packed), revision: unpackRevision(packed), results, ageMs: 0 };
}
