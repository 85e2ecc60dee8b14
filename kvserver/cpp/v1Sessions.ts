import { latin1Of } from "../../lib/bytes.js";
import type { CallOrigin, MprpcController } from "../../rpc/mprpcController.js";
import { copyBytes } from "../store/freshBytes.js";
import { findIncarnations, incarnationName, maxStampableId } from "./incarnations.js";
import type { Op } from "../op/op.js";
import type { KvStateMachine } from "../state/stateMachine.js";

/** The part of `KvServer` that decides on sessions. */
export interface SessionsOwner {
  leadership(): { readonly term: number; readonly isLeader: boolean };
  lastLogIndex(): number;
  lastApplied(): number;
  machine(): KvStateMachine;
  /** The process that wrote to this session has ended. */
  closeSession(name: Uint8Array): void;
}

interface Binding {
  readonly clientId: Uint8Array;
  /** The name of the session in the log. */
  readonly name: Uint8Array;
}

/** A write that waits until the log up to `index` is applied. */
interface FirstWrite {
  readonly index: number;
  readonly decide: () => void;
}

/**
 * Gets the op for the log; "applied" for the retry of a write that a C++ leader has logged; or
 * "wrongLeader" when this node is no longer the leader or the client no longer waits.
 */
type Assigned = (op: Op | "applied" | "wrongLeader") => void;

/**
 * Decides which session the writes of a revision-1 connection belong to, while this node leads one
 * term.
 *
 * All C++ clerks have the same ClientId and count their requests from 1. A clerk has one request at a
 * time and repeats it, with the same bytes, until it is answered, perhaps on another connection or at
 * another leader. So only the first request of a connection in a term can be a retry of one that
 * was sent elsewhere, and such a request is the last one of some session:
 *
 *     first write: wait until everything in the log is applied. Is this very request the last one
 *        │         of a session that no other live connection uses?
 *        ├── yes   The write is a retry: the connection goes on with that session.
 *        └── no    The process is new here, or goes on after a change of leaders: the connection
 *                  gets a new session.
 *     later writes: the same session.
 *     The client closes the connection, with everything answered: the process has ended, and the
 *     session is closed.
 *
 * The session's name replaces the ClientId in the log, so C++ followers tell the processes apart too.
 */
export class V1Sessions {
  readonly #owner: SessionsOwner;
  #term = 0;
  #count = 0;
  readonly #bindings = new Map<CallOrigin, Binding>();
  /** The last term in which a connection got the response to a Get. */
  readonly #readTerms = new WeakMap<CallOrigin, number>();
  /** Names of the sessions that live connections write to. */
  readonly #live = new Set<string>();
  #firstWrites: FirstWrite[] = [];

  constructor(owner: SessionsOwner) {
    this.#owner = owner;
  }

  /** Passes `op` on with its session, at once or when the session is known. */
  assign(op: Op, controller: MprpcController, assigned: Assigned): void {
    if (op.clientId.length === 0 || op.firstUnfinished !== 0 || op.requestId > maxStampableId)
      return assigned(op);
    const { term } = this.#owner.leadership();
    const { origin } = controller;
    const bound = this.#sessionOf(origin, op.clientId, term);
    if (bound !== null) return assigned({ ...op, clientId: bound });
    const mayBeRetry = this.#readTerms.get(origin) !== term;
    // The op's bytes belong to the connection, which may reuse them while the write waits.
    const bytes = { key: copyBytes(op.key), value: copyBytes(op.value) };
    const kept = { ...op, ...bytes, clientId: copyBytes(op.clientId) };
    this.#whenApplied(this.#owner.lastLogIndex(), () => {
      const now = this.#owner.leadership();
      // When the connection has ended already, nothing would ever close its session.
      if (!now.isLeader || now.term !== term || controller.isCanceled())
        return assigned("wrongLeader");
      const { sessions, cppLeaderOps } = this.#owner.machine();
      if (mayBeRetry && cppLeaderOps.isRetry(kept)) return assigned("applied");
      const retried = mayBeRetry ? findIncarnations(sessions, kept) : [];
      assigned({ ...kept, clientId: this.#bind(origin, kept.clientId, retried, term) });
    });
  }

  readServed(origin: CallOrigin): void {
    this.#readTerms.set(origin, this.#owner.leadership().term);
  }

  /** Every entry up to `index` was applied. */
  applied(index: number): void {
    let count = 0;
    while (count < this.#firstWrites.length && this.#firstWrites[count]!.index <= index) count++;
    if (count === 0) return;
    for (const { decide } of this.#firstWrites.splice(0, count)) decide();
  }

  leadershipLost(): void {
    for (const { decide } of this.#firstWrites.splice(0)) decide();
  }

  /** The session of this connection; null before its first write in `term`. */
  #sessionOf(origin: CallOrigin, clientId: Uint8Array, term: number): Uint8Array | null {
    const binding = term === this.#term ? this.#bindings.get(origin) : undefined;
    if (binding === undefined || Buffer.compare(binding.clientId, clientId) !== 0) return null;
    return binding.name;
  }

  #whenApplied(index: number, decide: () => void): void {
    if (index <= this.#owner.lastApplied()) decide();
    else this.#firstWrites.push({ index, decide });
  }

  #bind(origin: CallOrigin, clientId: Uint8Array, retried: Uint8Array[], term: number): Uint8Array {
    if (term !== this.#term) this.#begin(term);
    const bound = this.#sessionOf(origin, clientId, term);
    if (bound !== null) return bound;
    this.#forget(origin);
    const name =
      retried.find((candidate) => !this.#live.has(latin1Of(candidate))) ??
      incarnationName(clientId, term, ++this.#count);
    this.#bindings.set(origin, { clientId, name });
    this.#live.add(latin1Of(name));
    origin.onEnded = (finished) => this.#ended(origin, finished);
    return name;
  }

  #begin(term: number): void {
    this.#term = term;
    this.#count = 0;
    this.#bindings.clear();
    this.#live.clear();
  }

  #ended(origin: CallOrigin, finished: boolean): void {
    const name = this.#forget(origin);
    if (name !== null && finished) this.#owner.closeSession(name);
  }

  #forget(origin: CallOrigin): Uint8Array | null {
    const binding = this.#bindings.get(origin);
    if (binding === undefined) return null;
    this.#bindings.delete(origin);
    this.#live.delete(latin1Of(binding.name));
    return binding.name;
  }
}
