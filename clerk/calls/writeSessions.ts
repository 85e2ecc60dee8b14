import { OpenSessionCall } from "./callKinds.js";
import type { NodeTable } from "./nodeTable.js";
import type { ClerkEnvironment } from "../../lib/environment.js";
import { Session, sessionIdBytes } from "./session.js";

/** An idle session is replaced shortly before the server expires it: see `replicated.maxSessionIdleMs`. */
const maxSessionIdleMs = 59 * 60_000;

/** The subset of the dispatcher that `WriteSessions` depends on. */
interface SessionOwner {
  /** Submits an OpenSession call. `expiries` is the number of consecutive session expirations. */
  open(call: OpenSessionCall, expiries: number): void;
  /** Called when a session has been opened and writes can start. */
  opened(): void;
  openFailed(error: Error): void;
}

/**
 * Manages the session that allocates request IDs for writes. It is opened lazily, on the first write. While any node
 * uses protocol v1 or rejects sessions, writes use a v1 pseudo-session instead.
 */
export class WriteSessions {
  readonly #table: NodeTable;
  readonly #environment: ClerkEnvironment;
  readonly #owner: SessionOwner;
  #session: Session | null = null;
  #v1: Session | null = null;
  #openingCall: OpenSessionCall | null = null;
  /** Number of session expirations since the last successful write. */
  #expiries = 0;
  /** Time at which the session last became idle. */
  #usedAt = 0;

  constructor(table: NodeTable, environment: ClerkEnvironment, owner: SessionOwner) {
    this.#table = table;
    this.#environment = environment;
    this.#owner = owner;
  }

  /** The in-flight OpenSession call. */
  get opening(): OpenSessionCall | null {
    return this.#openingCall;
  }

  /** Returns the session for the next write, or null if writes must wait. */
  getAvailable(): Session | null {
    const session = this.#current();
    return session?.hasCapacity === true ? session : null;
  }

  /**
   * Discards a session that has been idle for about an hour and may have expired. In an expired session, a write whose
   * first attempt is lost would have to fail with an unknown outcome.
   */
  discardIfIdle(): void {
    if (this.#session?.isFinished !== true) return;
    const idleMs = this.#environment.now() - this.#usedAt;
    if (idleMs >= maxSessionIdleMs) this.#session = null;
  }

  /** Makes later writes open a new session. Writes in flight keep theirs. */
  discard(): void {
    this.#session = null;
  }

  /** Called when write `id` of `session` has settled or is requeued. */
  finished(session: Session, id: number): void {
    session.finish(id);
    if (session.isFinished) this.#usedAt = this.#environment.now();
  }

  succeeded(): void {
    this.#expiries = 0;
  }

  /** Called when `session` has expired. Other in-flight writes detect the expiry from their own replies. */
  expired(session: Session): void {
    if (session === this.#v1) this.#v1 = null;
    if (session !== this.#session) return;
    this.#session = null;
    this.#expiries++;
  }

  #current(): Session | null {
    if (this.#areSessionsRejected()) return (this.#v1 ??= Session.ofV1());
    if (this.#session === null && this.#openingCall === null) this.#open();
    return this.#session;
  }

  #areSessionsRejected(): boolean {
    for (const { stub } of this.#table.all)
      if (stub.protocolVersion === 1 || stub.rejectsSessions) return true;
    return false;
  }

  /** Uses a fresh client ID each time, so that delayed writes from an old session can't be applied in the new one. */
  #open(): void {
    const call = new OpenSessionCall(this.#environment.randomBytes(sessionIdBytes));
    call.resolve = () => {
      this.#openingCall = null;
      this.#session = Session.opened(call.clientId);
      this.#usedAt = this.#environment.now();
      this.#owner.opened();
    };
    call.reject = (error) => {
      // Fail the queued writes before clearing the OpenSession call, which supplies their error details.
      this.#owner.openFailed(error);
      this.#openingCall = null;
    };
    this.#openingCall = call;
    this.#owner.open(call, this.#expiries);
  }

  /** Called when the OpenSession call was dropped because no write is waiting for it. */
  dropped(): void {
    this.#openingCall = null;
  }
}
