import {
  RaftCore,
  type Configuration,
  type CoreOptions,
  type OutgoingReply,
  type OutgoingRequest,
  type Ready,
  type SnapshotMeta,
} from "../../../../raft/core/index.js";
import { DurableState, type DiskObserver, type LogWrite } from "../../../sim/durableState.js";
import { formatPosition, readyText } from "./format.js";

/** Receives a node's outgoing messages. */
export interface Outlet {
  request(from: number, out: OutgoingRequest): string;
  reply(from: number, out: OutgoingReply): string;
  snapshot(from: number, to: number, term: number, meta: SnapshotMeta): string;
}

/** A node's initial persisted state: its term and the terms of its entries. */
export interface StartingLog {
  readonly term: number;
  readonly terms: readonly number[];
}

interface Save {
  readonly id: number;
  readonly write: LogWrite;
  readonly requests: OutgoingRequest[];
  readonly replies: OutgoingReply[];
  readonly others: (() => string)[];
}

const noObserver: DiskObserver = {
  hardStateWritten: () => {},
  entryWritten: () => {},
  logRewritten: () => {},
  snapshotWritten: () => {},
};

/** A Raft core whose disk writes complete only when the script requests it. */
export class ScriptNode {
  readonly id: number;
  core: RaftCore;
  /** Counts restarts, so that replies to an earlier process are dropped. */
  incarnation = 0;
  now = 0;
  readonly #configuration: Configuration;
  readonly #options: CoreOptions;
  readonly #outlet: Outlet;
  #disk: DurableState;
  #saves: Save[] = [];
  #applied = 0;
  /** Snapshot chunk replies that wait for a save, like the core's own replies. */
  #others: (() => string)[] = [];

  constructor(
    id: number,
    configuration: Configuration,
    options: CoreOptions,
    found: StartingLog,
    outlet: Outlet,
  ) {
    this.id = id;
    this.#configuration = configuration;
    this.#options = options;
    this.#outlet = outlet;
    this.#disk = new DurableState(id, noObserver);
    const command = new TextEncoder().encode("old");
    const entries = found.terms.map((term, at) => ({ index: at + 1, term, command }));
    const term = Math.max(found.term, found.terms.at(-1) ?? 0);
    if (term > 0) this.#disk.apply({ hardState: { term, votedFor: -1 }, entries });
    this.core = this.#start();
  }

  #start(): RaftCore {
    const found = this.#disk.recover();
    this.#applied = found.snapshot.index;
    return new RaftCore(
      this.id,
      this.#options,
      { ...found, configuration: this.#configuration },
      this.now,
    );
  }

  /** Restarts the node, discarding unsynced writes. */
  restart(): string[] {
    this.incarnation++;
    this.#saves = [];
    this.#others = [];
    this.core = this.#start();
    const { term, log } = this.core;
    return [
      `${this.id} starts with term ${term}, log to ${formatPosition({ index: log.lastIndex, term: log.lastTerm })}`,
    ];
  }

  /** Restarts the node with an empty disk. */
  loseDisk(): string[] {
    this.#disk = new DurableState(this.id, noObserver);
    this.#disk.hardState = { term: 0, votedFor: -1, joining: true };
    return this.restart();
  }

  elapse(ms: number): void {
    this.now += ms;
    this.core.tick(this.now);
  }

  get hasWork(): boolean {
    return this.core.hasReady() || this.#saves.length > 0 || this.#others.length > 0;
  }

  /** Processes the next `Ready` and starts its save. */
  ready(): string[] {
    const ready = this.core.ready();
    if (ready === null) return this.#sendDeferredReplies();
    const lines = readyText(this.id, ready, this.#applied);
    this.#applied = Math.max(this.#applied, ready.commitIndex);
    for (const out of ready.requests) lines.push(this.#outlet.request(this.id, out));
    for (const out of ready.replies) lines.push(this.#outlet.reply(this.id, out));
    for (const { to, term } of ready.snapshots) lines.push(this.#sendSnapshot(to, term));
    lines.push(...this.#save(ready));
    return lines;
  }

  #sendDeferredReplies(): string[] {
    const others = this.#others;
    this.#others = [];
    const last = this.#saves.at(-1);
    if (last === undefined) return others.map((send) => send());
    last.others.push(...others);
    return [];
  }

  #save(ready: Ready): string[] {
    const { saveId, snapshot, hardState, entries } = ready;
    const requests = [...ready.requestsAfterPersist];
    const replies = [...ready.repliesAfterPersist];
    const others = this.#others;
    this.#others = [];
    if (saveId !== 0) {
      const reset = snapshot === null ? {} : { reset: snapshot };
      const write = { ...reset, hardState, entries };
      this.#saves.push({ id: saveId, write, requests, replies, others });
      return [];
    }
    const last = this.#saves.at(-1);
    if (last === undefined) return this.#leave(requests, replies, others);
    last.requests.push(...requests);
    last.replies.push(...replies);
    last.others.push(...others);
    return [];
  }

  /** Completes the oldest save and sends the messages that were waiting for it. */
  persist(): string[] {
    const save = this.#saves.shift();
    if (save === undefined) return [];
    this.#disk.apply(save.write);
    const lines = [
      `${this.id} has save ${save.id} on disk`,
      ...this.#leave(save.requests, save.replies, save.others),
    ];
    this.core.persisted(save.id);
    return lines;
  }

  #leave(
    requests: readonly OutgoingRequest[],
    replies: readonly OutgoingReply[],
    others: readonly (() => string)[],
  ): string[] {
    return [
      ...requests.map((out) => this.#outlet.request(this.id, out)),
      ...replies.map((out) => this.#outlet.reply(this.id, out)),
      ...others.map((send) => send()),
    ];
  }

  #sendSnapshot(to: number, term: number): string {
    const meta = this.#disk.snapshot?.meta;
    if (meta === undefined) throw new Error(`node ${this.id} has no snapshot to send`);
    return this.#outlet.snapshot(this.id, to, term, meta);
  }

  /** Takes a snapshot at `index` and compacts the log through that index. */
  compact(index: number): void {
    this.#disk.writeSnapshot({ meta: this.core.log.metaAt(index)!, hash: 0 });
    this.core.compact(index);
    this.#disk.apply({ compactThrough: index });
  }

  /** Installs a fully received snapshot, which is durable before the core is notified. */
  receive(
    from: number,
    term: number,
    meta: SnapshotMeta,
    response: (taken: boolean) => string,
  ): void {
    const taken = this.core.snapshotChunk(term, from);
    if (taken) {
      this.#disk.writeSnapshot({ meta, hash: 0 });
      this.core.snapshotReceived(term, from, meta);
    }
    this.#others.push(() => response(taken));
  }
}
