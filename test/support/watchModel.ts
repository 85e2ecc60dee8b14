import type { WatchStream } from "../../clerk/connection/serverNode.js";
import type { Version } from "../../kvserver/mvcc/versionedStore.js";
import { equalBytes, noBytes } from "../../lib/bytes.js";
import { Outcome, type KvEntry, type WatchReply, type WatchRequest } from "../../proto/keyValue.js";
import { RpcError, RpcStatus } from "../../rpc/status.js";
import { isInRange, drainCursor } from "./modelStore.js";
import type { StoreModel } from "./storeModel.js";
import { settled } from "./virtualClock.js";

/** A watch stream on a `StoreModel`. Each reply carries all new events. */
export class WatchModel implements WatchStream {
  readonly request: WatchRequest;
  /** Passes a change to the client. Replace it to delay or drop changes. */
  deliver = (wake: () => void): void => wake();
  /** Ignores `WatchRequest.read`, as a node does if the read fails. */
  omitsResults = false;
  readonly #model: StoreModel;
  readonly #store: StoreModel["store"];
  readonly #history: Uint8Array;
  #from: number;
  /** The first reply is sent immediately. */
  #hasStarted = false;
  #isReplyDue = false;
  #failure: RpcError | null = null;
  #wake: () => void = () => {};

  constructor(model: StoreModel, request: WatchRequest) {
    const { store, history } = model;
    this.#model = model;
    this.request = request;
    this.#store = store;
    this.#history = history;
    this.#from = request.from === 0 ? store.revision + 1 : request.from;
  }

  async next(): Promise<IteratorResult<WatchReply, undefined>> {
    for (;;) {
      if (this.#failure !== null) throw this.#failure;
      const reply = this.#reply();
      if (reply !== null) return { value: reply, done: false };
      await new Promise<void>((resolve) => (this.#wake = resolve));
    }
  }

  cancel(): void {
    this.fail(RpcStatus.CANCELLED);
  }

  fail(status: RpcStatus): void {
    this.#failure ??= new RpcError(status, "the watch has ended");
    this.#wake();
  }

  get isOpen(): boolean {
    return this.#failure === null;
  }

  /** Sends a reply even if there are no new events, and lets the client take it. */
  async reportProgress(): Promise<void> {
    this.#isReplyDue = true;
    this.changed();
    await settled();
  }

  /** Called when the store may have changed. */
  changed(): void {
    this.deliver(() => this.#wake());
  }

  #reply(): WatchReply | null {
    const { revision, pinnedFloor } = this.#store;
    const floor = this.#hasStarted ? Math.min(pinnedFloor, this.#store.floor) : this.#store.floor;
    const history = this.#history;
    const wanted = this.request.history;
    if (this.#from <= floor || (wanted.length > 0 && !equalBytes(wanted, history)))
      return { outcome: Outcome.compacted, revision: floor, events: [], history, fragment: false };
    if (this.#from > revision + 1)
      return { outcome: Outcome.futureRevision, revision, events: [], history, fragment: false };
    const events = drainCursor(this.#store.changes(this.#from - 1), ({ now, before }) => ({
      entry: toKvEntry(now),
      previous: before !== null && this.request.previous ? toKvEntry(before) : null,
    })).filter(({ entry }) => this.request.ranges.some((range) => isInRange(entry.key, range)));
    if (events.length === 0 && this.#hasStarted && !this.#isReplyDue) return null;
    this.#isReplyDue = false;
    this.#hasStarted = true;
    this.#from = revision + 1;
    const { read } = this.request;
    const reads = read && events.length > 0 && !this.omitsResults ? [read] : [];
    const request = { reads, revision, stale: true, anyNode: true, maxAgeMs: 0 };
    const result = reads.length === 0 ? null : this.#model.read(request).results[0]!;
    return { outcome: Outcome.ok, revision, events, history, fragment: false, result };
  }
}

function toKvEntry(version: Version): KvEntry {
  const [key, value] = [Buffer.from(version.key), Buffer.from(version.value)];
  return { ...version, key, value, lease: noBytes, ttlMs: 0 };
}
