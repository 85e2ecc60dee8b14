import { OpenSessionCall } from "./requests.js";
import type { NodeTable } from "./nodeTable.js";
import type { ClerkEnvironment } from "../../lib/environment.js";
import { Session, sessionIdBytes } from "./session.js";

/** An idle session is replaced shortly before the server expires it: see `replicated.maxSessionIdleMs`. */
const maxSessionIdleMs = 59 * 60_000;

/** What `WriteSessions` needs of the dispatcher. */
interface SessionOwner {
  /** Sends an OpenSession until it is settled. `expiries`: how many sessions in a row have expired. */
  open(call: OpenSessionCall, expiries: number): void;
  /** A session was opened, so that writes can start. */
  opened(): void;
  /** The OpenSession has failed. */
  openFailed(error: Error): void;
}

/**
 * The session from which writes get their ids. It is opened for the first write. While any node of
 * the cluster speaks revision 1 or refuses sessions, writes use a revision-1 session instead.
 */
export class WriteSessions {
  readonly #table: NodeTable;
  readonly #environment: ClerkEnvironment;
  readonly #owner: SessionOwner;
  #session: Session | null = null;
  #v1: Session | null = null;
  #openingCall: OpenSessionCall | null = null;
  /** Sessions that have expired since the last successful write. */
  #expiries = 0;
  /** When a write of the session was finished last. */
  #usedAt = 0;

  constructor(table: NodeTable, environment: ClerkEnvironment, owner: SessionOwner) {
    this.#table = table;
    this.#environment = environment;
    this.#owner = owner;
  }

  /** The running OpenSession. */
  get opening(): OpenSessionCall | null {
    return this.#openingCall;
  }

  /** The session for the next write; null while no write may start. */
  withRoom(): Session | null {
    const session = this.#current();
    return session?.hasCapacity === true ? session : null;
  }

  /**
   * Leaves a session that the cluster may have forgotten, because no write has used it for about an hour. In such a
   * session a write has to fail if its first attempt is lost: nobody knows whether that was carried out.
   */
  leaveIdle(): void {
    if (this.#session?.isFinished !== true) return;
    const idleMs = this.#environment.now() - this.#usedAt;
    if (idleMs >= maxSessionIdleMs) this.#session = null;
  }

  /** The write `id` of `session` has ended, or starts over. */
  finished(session: Session, id: number): void {
    session.finish(id);
    if (session.isFinished) this.#usedAt = this.#environment.now();
  }

  succeeded(): void {
    this.#expiries = 0;
  }

  /** The cluster has forgotten `session`. Its other writes learn that from their own replies. */
  expired(session: Session): void {
    if (session === this.#v1) this.#v1 = null;
    if (session !== this.#session) return;
    this.#session = null;
    this.#expiries++;
  }

  #current(): Session | null {
    if (this.#areSessionsRefused()) return (this.#v1 ??= Session.ofV1());
    if (this.#session === null && this.#openingCall === null) this.#open();
    return this.#session;
  }

  #areSessionsRefused(): boolean {
    for (const { stub } of this.#table.all)
      if (stub.revision === 1 || stub.refusesSessions) return true;
    return false;
  }

  /** Uses a new client id each time, so that late writes of an old session can't reach the new one. */
  #open(): void {
    const call = new OpenSessionCall(this.#environment.randomBytes(sessionIdBytes));
    call.resolve = () => {
      this.#openingCall = null;
      this.#session = Session.opened(call.clientId);
      this.#usedAt = this.#environment.now();
      this.#owner.opened();
    };
    call.reject = (error) => {
      // Errors of the waiting writes tell what happened to this call, so it is forgotten after them.
      this.#owner.openFailed(error);
      this.#openingCall = null;
    };
    this.#openingCall = call;
    this.#owner.open(call, this.#expiries);
  }

  /** The OpenSession was dropped, because no write waits for it. */
  dropped(): void {
    this.#openingCall = null;
  }
}
