import { noBytes } from "../../lib/bytes.js";
import {
  OperationKind,
  prefixRange,
  Outcome,
  Relation,
  Target,
  type Compare,
  type KvEntry,
  type KvOperation,
  type KvReply,
  type Range,
} from "../../proto/keyValue.js";
import type { Init } from "../../proto/keyValueCodecs.js";
import { MprpcController } from "../../rpc/mprpcController.js";
import { readEvents } from "../watch/events.js";
import { errorOfInnerClient } from "./errors.js";
import { leaseIdOf, newLeaseNumber } from "./leaseIds.js";
import type { Store } from "./store.js";

/** TTL of the lease that is granted when the client supplies none. */
const leaseMs = 60_000;

/** A client's position in the wait queue of a lock or election. */
export interface QueuePosition {
  readonly key: Uint8Array;
  readonly lease: bigint;
  /** The key's create revision. The client with the oldest key is the holder. */
  readonly revision: number;
  /** The store's revision when the client joined. */
  readonly joinedAt: number;
  /** The key's existing entry, or undefined if the client was not already in the queue. */
  readonly found: KvEntry | undefined;
}

/**
 * The wait queue of the lock or election `name`. Uses the same layout as etcd's clients: one key per client, named
 * `<name>/<lease ID in hex>`.
 */
export class EtcdWaitQueue {
  readonly #store: Store;
  readonly #controller: MprpcController;
  readonly #prefix: Buffer;

  constructor(store: Store, name: Uint8Array, controller: MprpcController) {
    this.#store = store;
    this.#controller = controller;
    this.#prefix = Buffer.concat([name, Buffer.from("/")]);
  }

  /** Joins the queue. A client that has already joined with this lease keeps its position. */
  async join(requestedLease: bigint, value: Uint8Array): Promise<QueuePosition> {
    const lease = requestedLease === 0n ? await this.#newLease() : requestedLease;
    const key = Buffer.concat([this.#prefix, Buffer.from(lease.toString(16))]);
    const put = { kind: OperationKind.put, key, value, lease: leaseIdOf(lease) };
    const read = { kind: OperationKind.read, read: { key } };
    const steps = { compares: [isOf(key, 0)], operations: [put], otherwise: [read] };
    const reply = await this.#write(steps);
    const found = reply.outcome === Outcome.ok ? undefined : reply.results[0]?.entries[0];
    const { revision: joinedAt } = reply;
    return { key, lease, revision: found?.createRevision ?? joinedAt, joinedAt, found };
  }

  /**
   * Waits until no older key remains, and returns the revision at which this was observed. Returns undefined if the
   * client's own key was deleted, for example because its lease expired. Deletes the key if the client cancels.
   */
  async waitUntilFirst({ key, revision }: QueuePosition): Promise<number | undefined> {
    try {
      for (;;) {
        const { at, entries } = await this.entries();
        if (!entries.some(({ createRevision }) => createRevision === revision)) return undefined;
        const ahead = entries.findLast(({ createRevision }) => createRevision < revision);
        if (ahead === undefined) return at;
        for await (const { version } of this.changes({ key: ahead.key, end: noBytes }, at + 1))
          if (version === 0) break;
      }
    } catch (error) {
      // The client's call is already canceled, so the deletion needs its own controller.
      const controller = new MprpcController();
      controller.origin = this.#controller.origin;
      const steps = { compares: [isOf(key, revision)], operations: [deletion(key)] };
      await this.#store.write(steps, controller).catch(() => {});
      throw error;
    }
  }

  /** Returns the queue's entries, oldest first, and the revision `at` which they were read. */
  async entries(): Promise<{ at: number; entries: KvEntry[] }> {
    const range = prefixRange(this.#prefix);
    const operations = [{ kind: OperationKind.read, read: range }];
    const { results, revision } = await this.#store.write({ operations }, this.#controller);
    const all = [...results[0]!.entries];
    return { at: revision, entries: all.sort((a, b) => a.createRevision - b.createRevision) };
  }

  /** Waits for the first put into the queue at or after revision `from`. Returns undefined if `from` was compacted. */
  async firstToJoin(from: number): Promise<KvEntry | undefined> {
    for await (const entry of this.changes(prefixRange(this.#prefix), from))
      if (entry.version > 0) return entry;
    return undefined;
  }

  /**
   * Yields the changes to `range`, starting at revision `from`. A deleted key has version 0. Returns if the required
   * history has been compacted, in which case the caller must reread the keys.
   */
  async *changes(range: Range, from: number): AsyncGenerator<KvEntry, void, undefined> {
    const controller = this.#controller;
    const request = { ranges: [range], from, previous: false, history: noBytes };
    const watch = this.#store.watch(request, controller);
    for await (const { entry } of readEvents(watch, controller)) yield entry;
  }

  /** Applies `step` only if the client's key still has its original create revision. */
  async replace(
    position: Pick<QueuePosition, "key" | "revision">,
    step: Init<KvOperation>,
  ): Promise<KvReply> {
    const steps = { compares: [isOf(position.key, position.revision)], operations: [step] };
    return this.#write(steps);
  }

  #write(steps: Parameters<Store["write"]>[0]): Promise<KvReply> {
    return this.#store.write(steps, this.#controller).catch((error: unknown) => {
      throw errorOfInnerClient(error);
    });
  }

  async #newLease(): Promise<bigint> {
    const number = newLeaseNumber();
    const grant = { kind: OperationKind.grant, lease: leaseIdOf(number), ttlMs: leaseMs };
    await this.#write({ operations: [grant] });
    return number;
  }
}

export function deletion(key: Uint8Array): Init<KvOperation> {
  return { kind: OperationKind.delete, key };
}

/** Builds the comparison "the key was created at `revision`". With 0, it tests that the key does not exist. */
function isOf(key: Uint8Array, revision: number): Init<Compare> {
  return { key, target: Target.createRevision, relation: Relation.equal, number: revision };
}
