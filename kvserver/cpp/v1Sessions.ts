import { toLatin1 } from "../../lib/bytes.js";
import type { CallOrigin, MprpcController } from "../../rpc/mprpcController.js";
import { copyBytes } from "../store/freshBytes.js";
import { findIncarnations, incarnationName, maxStampableId } from "./incarnations.js";
import type { Op } from "../op/op.js";
import type { KvStateMachine } from "../state/stateMachine.js";

/** The subset of `KvServer` used to assign sessions. */
export interface SessionsServer {
  leadership(): { readonly term: number; readonly isLeader: boolean };
  lastLogIndex(): number;
  lastApplied(): number;
  machine(): KvStateMachine;
  /** Called when the client process that owned the session has exited. */
  closeSession(name: Uint8Array, origin: CallOrigin): void;
}

interface Binding {
  readonly clientId: Uint8Array;
  /** The session name used in log entries. */
  readonly name: Uint8Array;
}

/** A connection's first write, deferred until the log is applied up to `index`. */
interface FirstWrite {
  readonly index: number;
  readonly decide: () => void;
}

/**
 * Callback for `assign`. It receives the op to propose, "applied" if a C++ leader has already logged this write, or
 * "wrongLeader" if this node lost leadership or the client disconnected.
 */
type Assigned = (op: Op | "applied" | "wrongLeader") => void;

/**
 * Assigns sessions to protocol v1 connections. Assignments are valid for one term of this node's leadership.
 *
 * All C++ clerks share one ClientId and number their requests from 1. A clerk has one request in flight and
 * retries it verbatim until it gets a response, possibly on another connection or with another leader. So only
 * a connection's first request in a term can be a retry of one sent elsewhere, and it then matches the last
 * request of some session:
 *
 *     first write: wait until the whole log is applied. Does the request match the last request
 *        │         of a session that is not bound to another open connection?
 *        ├── yes   It is a retry: the connection resumes that session.
 *        └── no    It is a new client, or a new request after a leader change: create a session.
 *     later writes: use the same session.
 *     clean disconnect with no request in flight: the client has exited, so close the session.
 *
 * The session name replaces the ClientId in the log, so C++ followers can also distinguish the clients.
 */
export class V1Sessions {
  readonly #server: SessionsServer;
  #term = 0;
  #count = 0;
  readonly #bindings = new Map<CallOrigin, Binding>();
  /** The last term in which a Get was served on each connection. */
  readonly #readTerms = new WeakMap<CallOrigin, number>();
  /** Names of the sessions that are bound to open connections. */
  readonly #live = new Set<string>();
  #firstWrites: FirstWrite[] = [];

  constructor(server: SessionsServer) {
    this.#server = server;
  }

  /** Assigns a session to `op` and calls `assigned`, synchronously if the connection already has one. */
  assign(op: Op, controller: MprpcController, assigned: Assigned): void {
    if (op.clientId.length === 0 || op.firstUnfinished !== 0 || op.requestId > maxStampableId)
      return assigned(op);
    const { term } = this.#server.leadership();
    const { origin } = controller;
    const bound = this.#findSession(origin, op.clientId, term);
    if (bound !== null) return assigned({ ...op, clientId: bound });
    const mayBeRetry = this.#readTerms.get(origin) !== term;
    // Copy the bytes: the connection may reuse its buffer while the write is deferred.
    const bytes = { key: copyBytes(op.key), value: copyBytes(op.value) };
    const kept = { ...op, ...bytes, clientId: copyBytes(op.clientId) };
    this.#whenApplied(this.#server.lastLogIndex(), () => {
      const now = this.#server.leadership();
      // Also abort if the client has disconnected, because its session would never be closed.
      if (!now.isLeader || now.term !== term || controller.isCanceled())
        return assigned("wrongLeader");
      const { sessions, cppLeaderOps } = this.#server.machine();
      if (mayBeRetry && cppLeaderOps.isRetry(kept)) return assigned("applied");
      const retried = mayBeRetry ? findIncarnations(sessions, kept) : [];
      assigned({ ...kept, clientId: this.#bind(origin, kept.clientId, retried, term) });
    });
  }

  readServed(origin: CallOrigin): void {
    this.#readTerms.set(origin, this.#server.leadership().term);
  }

  /** Called when the log has been applied up to `index`. */
  applied(index: number): void {
    let count = 0;
    while (count < this.#firstWrites.length && this.#firstWrites[count]!.index <= index) count++;
    if (count === 0) return;
    for (const { decide } of this.#firstWrites.splice(0, count)) decide();
  }

  leadershipLost(): void {
    for (const { decide } of this.#firstWrites.splice(0)) decide();
  }

  /** Returns the connection's session, or null before its first write in `term`. */
  #findSession(origin: CallOrigin, clientId: Uint8Array, term: number): Uint8Array | null {
    const binding = term === this.#term ? this.#bindings.get(origin) : undefined;
    if (binding === undefined || Buffer.compare(binding.clientId, clientId) !== 0) return null;
    return binding.name;
  }

  #whenApplied(index: number, decide: () => void): void {
    if (index <= this.#server.lastApplied()) decide();
    else this.#firstWrites.push({ index, decide });
  }

  #bind(origin: CallOrigin, clientId: Uint8Array, retried: Uint8Array[], term: number): Uint8Array {
    if (term !== this.#term) this.#begin(term);
    const bound = this.#findSession(origin, clientId, term);
    if (bound !== null) return bound;
    this.#unbind(origin);
    const name =
      retried.find((candidate) => !this.#live.has(toLatin1(candidate))) ??
      incarnationName(clientId, term, ++this.#count);
    this.#bindings.set(origin, { clientId, name });
    this.#live.add(toLatin1(name));
    origin.onClosed = (finished) => this.#onDisconnected(origin, finished);
    return name;
  }

  #begin(term: number): void {
    this.#term = term;
    this.#count = 0;
    this.#bindings.clear();
    this.#live.clear();
  }

  #onDisconnected(origin: CallOrigin, finished: boolean): void {
    const name = this.#unbind(origin);
    if (name !== null && finished) this.#server.closeSession(name, origin);
  }

  #unbind(origin: CallOrigin): Uint8Array | null {
    const binding = this.#bindings.get(origin);
    if (binding === undefined) return null;
    this.#bindings.delete(origin);
    this.#live.delete(toLatin1(binding.name));
    return binding.name;
  }
}
