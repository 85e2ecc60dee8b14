import { withoutStack } from "../../rpc/status.js";
import { listenToAbort, stopListeningToAbort } from "../../lib/abortListeners.js";
import type { ClerkOptions } from "../options.js";
import { Attempts } from "./retry.js";
import { backoffMs } from "../../lib/backoff.js";
import { CallQueue, type Call } from "./call.js";
import type { ClerkEnvironment } from "../../lib/environment.js";
import { ClerkError, isTemporary, type ClerkErrorCode } from "../clerkError.js";
import type { MemberList } from "./memberList.js";
import type { KnownNode, NodeTable } from "./nodeTable.js";
import { OpenSessionCall } from "./callKinds.js";
import type { NodeReply } from "./serverNode.js";
import { Schedule } from "./schedule.js";
import { WriteSessions } from "./writeSessions.js";

/**
 * Queues calls, starts them in order subject to `maxCallsInFlight` and session capacity, and settles each exactly once.
 * `Attempts` sends them to the nodes.
 */
export class Dispatcher {
  readonly #table: NodeTable;
  readonly #options: ClerkOptions;
  readonly #environment: ClerkEnvironment;
  readonly #queue = new CallQueue();
  readonly #schedule: Schedule;
  readonly #attempts: Attempts;
  readonly #sessions: WriteSessions;
  #inFlight = 0;
  #submitted = 0;
  #pumping = false;
  #closed = false;

  constructor(table: NodeTable, options: ClerkOptions, environment: ClerkEnvironment) {
    this.#table = table;
    this.#options = options;
    this.#environment = environment;
    this.#schedule = new Schedule(environment, (call, now) => this.#due(call, now));
    this.#attempts = new Attempts(table, options, environment, this.#schedule, {
      succeed: (call, reply) => this.#succeed(call, reply),
      fail: (call, code) => this.#fail(call, code),
      expire: (call) => this.#expire(call),
      startOver: (call) => this.#startOver(call),
      sessionExpired: (call) => this.#sessionExpired(call),
    });
    this.#sessions = new WriteSessions(table, environment, {
      open: (call, expiries) => this.#openSession(call, expiries),
      opened: () => this.#pump(),
      openFailed: (error) => this.#failWaitingWrites(error),
    });
  }

  get leader(): KnownNode {
    return this.#attempts.leader;
  }

  nearest(): Promise<KnownNode> {
    return this.#attempts.nearest();
  }

  updateMembers(from: KnownNode, members: MemberList): void {
    if (!this.#closed) this.#attempts.updateMembers(from, members);
  }

  discardSession(): void {
    this.#sessions.discard();
  }

  submit(call: Call): void {
    if (this.#closed) return call.reject(this.#error("CLOSED", call));
    if (call.signal?.aborted === true) {
      return call.reject(this.#error("CANCELLED", call, call.signal.reason));
    }
    call.sequence = this.#submitted++;
    // Register the abort listener first, because this throws for an invalid `signal`.
    this.#listen(call);
    this.#schedule.add(call);
    if (call.isUrgent) return this.#start(call);
    if (call.isWrite) this.#sessions.discardIfIdle();
    this.#queue.add(call);
    this.#pump();
    if (this.#queue.size > this.#options.maxQueuedCalls && !call.settled && !call.inFlight) {
      this.#fail(call, "OVERLOADED");
    }
  }

  /** Rejects all pending and future calls. */
  close(): void {
    this.#closed = true;
    for (let call = this.#schedule.first; call !== undefined; call = this.#schedule.first) {
      this.#fail(call, "CLOSED");
    }
    this.#schedule.stop();
    this.#attempts.stop();
  }

  // --- starting

  #pump(): void {
    // Guard against reentrancy: a call that fails while starting invokes `#pump` again.
    if (this.#pumping || this.#closed) return;
    this.#pumping = true;
    while (this.#inFlight < this.#options.maxCallsInFlight) {
      const call = this.#takeNext();
      if (call === null) break;
      this.#start(call);
    }
    this.#pumping = false;
  }

  #takeNext(): Call | null {
    const { firstRead, firstWrite } = this.#queue;
    const readIsOlder = firstRead !== null && firstRead.sequence < (firstWrite?.sequence ?? 0);
    if (firstWrite === null || readIsOlder) return this.#queue.takeRead();
    // Reads need no session, so they may bypass writes that are blocked on one.
    return this.#sessions.getAvailable() === null
      ? this.#queue.takeRead()
      : this.#queue.takeWrite();
  }

  #start(call: Call): void {
    call.inFlight = !call.isUrgent;
    if (call.inFlight) this.#inFlight++;
    if (call.isWrite && call.session === null) {
      call.session = this.#sessions.getAvailable()!;
      call.requestId = call.session.begin();
    }
    this.#attempts.start(call);
  }

  #openSession(call: Call, expiries: number): void {
    this.#schedule.add(call);
    if (expiries < 2) return this.#attempts.next(call);
    const { minBackoffMs, maxBackoffMs } = this.#options;
    const ms = backoffMs(expiries, minBackoffMs, maxBackoffMs, this.#environment.random());
    this.#schedule.wakeAt(call, this.#environment.now() + ms);
  }

  #due(call: Call, now: number): void {
    if (now >= call.deadline) return this.#expire(call);
    call.list?.remove(call);
    this.#schedule.cancelWake(call);
    if (call instanceof OpenSessionCall && this.#queue.firstWrite === null) this.#drop(call);
    else this.#attempts.next(call);
  }

  // --- completion

  #succeed(call: Call, reply: NodeReply): void {
    if (call.isWrite) this.#sessions.succeeded();
    this.#leave(call);
    call.succeed(reply);
    this.#pump();
  }

  #fail(call: Call, code: ClerkErrorCode, cause?: unknown): void {
    const error = this.#error(code, call, cause);
    call.attempt?.startCancel();
    this.#leave(call);
    call.reject(error);
    this.#pump();
  }

  #expire(call: Call): void {
    const diagnosis = this.#diagnosis(call);
    this.#attempts.expiring(diagnosis);
    const reached = diagnosis.reached || diagnosis.attempt?.sent === true;
    const [foreign] = diagnosis.foreignNodes ?? [];
    if (foreign !== undefined && !reached) {
      [diagnosis.failedNode, diagnosis.lastFailure] = foreign;
      return this.#fail(call, "WRONG_CLUSTER");
    }
    const tried = diagnosis.lastFailure !== null;
    this.#fail(call, tried && !reached ? "UNREACHABLE" : "TIMEOUT");
  }

  /** Returns the call to the queue as if it had not been started. */
  #startOver(call: Call): void {
    if (call instanceof OpenSessionCall) {
      this.#drop(call);
    } else {
      this.#releaseId(call);
      this.#releaseSlot(call);
      this.#queue.putBack(call);
    }
    this.#pump();
  }

  #sessionExpired(call: Call): void {
    if (call.session === null) return this.#fail(call, "REJECTED");
    this.#sessions.expired(call.session);
    // Session expiry discards the deduplication state, so a retry could apply the write twice.
    if (call.ambiguous) this.#fail(call, "SESSION_EXPIRED");
    else this.#startOver(call);
  }

  /** Drops an OpenSession call that no write is waiting for. */
  #drop(call: Call): void {
    this.#leave(call);
    this.#sessions.dropped();
  }

  /** Writes need a session, so a permanent OpenSession error fails all queued writes. */
  #failWaitingWrites(error: Error): void {
    if (!(error instanceof ClerkError) || isTemporary(error)) return;
    for (let left = this.#queue.size; left > 0; left--) {
      const call = this.#queue.firstWrite;
      if (call === null) return;
      this.#fail(call, error.code, error);
    }
  }

  #leave(call: Call): void {
    call.settled = true;
    this.#attempts.release(call);
    call.list?.remove(call);
    this.#schedule.remove(call);
    this.#releaseId(call);
    this.#releaseSlot(call);
    if (call.signal !== undefined) stopListeningToAbort(call.signal, call);
  }

  #releaseId(call: Call): void {
    if (call.session === null) return;
    this.#sessions.finished(call.session, call.requestId);
    call.session = null;
  }

  #releaseSlot(call: Call): void {
    if (call.inFlight) this.#inFlight--;
    call.inFlight = false;
  }

  // --- helpers

  #listen(call: Call): void {
    if (call.signal === undefined) return;
    const { signal } = call;
    call.onAbort = () => this.#fail(call, "CANCELLED", signal.reason);
    listenToAbort(signal, call);
  }

  /** Returns the call to take failure details from: `call` itself, or the OpenSession call blocking it. */
  #diagnosis(call: Call): Call {
    const { opening } = this.#sessions;
    return call.isWrite && call.lastFailure === null && opening !== null ? opening : call;
  }

  #error(code: ClerkErrorCode, call: Call, cause?: unknown): ClerkError {
    const failure = describeFailures(this.#diagnosis(call), isTimeout(code) ? this.#table.all : []);
    return callError(code, call, failure, cause);
  }
}

/** Creates the error for a failed call, including its outcome. */
function callError(
  code: ClerkErrorCode,
  call: Call,
  failure: string | null,
  cause?: unknown,
): ClerkError {
  const { mayHaveHappened } = call;
  const explanation = `${outcome(call, code)}${failure === null ? "" : `; ${failure}`}`;
  return withoutStack(() => {
    const reason = cause ?? (failure === null ? undefined : new Error(failure));
    return new ClerkError(code, explanation, { mayHaveHappened, cause: reason });
  });
}

function isTimeout(code: ClerkErrorCode): boolean {
  return code === "TIMEOUT" || code === "UNREACHABLE";
}

function outcome(call: Call, code: ClerkErrorCode): string {
  const { name, mayHaveHappened } = call;
  if (!call.isWrite) return `the ${name} ${isTimeout(code) ? "received no response" : "failed"}`;
  if (mayHaveHappened) return `the ${name} may have been applied`;
  return `the ${name} was not applied`;
}

/**
 * Describes the call's last failure, and why any of `nodes` can't be reached. The last failure alone can mislead: without
 * a quorum, it is often "not the leader" from the only node that is running.
 */
function describeFailures(
  { node: target, failedNode, lastFailure }: Call,
  nodes: readonly KnownNode[],
): string | null {
  const texts = new Map<KnownNode, string>();
  if (failedNode !== null && lastFailure !== null) texts.set(failedNode, lastFailure.text);
  else if (target !== null && nodes.includes(target)) texts.set(target, "no response");
  for (const node of nodes) {
    const { connectionError } = node.stub;
    if (connectionError) texts.set(node, connectionError.message);
  }
  const parts = Array.from(
    texts,
    ([{ id, stub }, text]) => `node ${id} (${stub.address}): ${text}`,
  );
  return parts.length === 0 ? null : parts.join("; ");
}
