/** Runs a `WaitQueue` over this node's store, for the Lock and Election services. */
import { noBytes } from "../../lib/bytes.js";
import { OperationKind, Outcome, Relation, Target, type Compare } from "../../proto/keyValue.js";
import { decodeEntries, writeResultEntry, type Init } from "../../proto/keyValueCodecs.js";
import { createRead } from "../../proto/keyValueParts.js";
import { WaitQueue, type QueueStore, type Waiter } from "../../proto/waitQueue.js";
import { MprpcController } from "../../rpc/mprpcController.js";
import { StoreError, type StoreReply } from "../store.js";
import { nativeWatchOptions, readEvents } from "../watch/events.js";
import type { Backend } from "./backend.js";
import { createLeaseNumber, toLeaseId, toReadRequest } from "./convert.js";
import { findError, throwInnerClientError, toEtcdError } from "./errors.js";

/** TTL of the lease that is granted when the client supplies none. */
const defaultTtlMs = 60_000;

const watchOptions = { ...nativeWatchOptions, allowsFragments: false, reportsProgress: false };

export interface Acquired extends Waiter {
  readonly lease: bigint;
  readonly joinedAt: number;
  readonly acquiredAt: number;
}

/**
 * Joins a queue and waits until the key is the oldest. Resolves to undefined if the key was deleted first.
 *
 * A client that times out retries with the same lease, and so with the same key, while its first call may be delayed
 * arbitrarily on another node. A failed call must therefore never delete a key that another call holds:
 *
 * - Every join rewrites the key, and a call deletes it only if no join has followed its own.
 * - A call that found the key may itself be the delayed one. It deletes the key only while an older one exists, and
 *   not at all if it was canceled before its join completed.
 */
export async function acquire(
  backend: Backend,
  request: { readonly name: Uint8Array; readonly lease: bigint; readonly value?: Uint8Array },
  controller: MprpcController,
): Promise<Acquired | undefined> {
  const queue = new WaitQueue(request.name);
  const lease = request.lease === 0n ? createLeaseNumber() : request.lease;
  const id = toLeaseId(lease);
  const operations = queue.join(id, request.value ?? noBytes);
  if (request.lease === 0n)
    operations.unshift({ kind: OperationKind.grant, lease: id, ttlMs: defaultTtlMs });
  // Cancellation must neither hide the outcome of the join nor prevent the cleanup. `requestTimeoutMs` bounds both.
  const detached = new MprpcController();
  detached.origin = controller.origin;
  const reply = await backend.write({ operations }, detached).catch(throwInnerClientError);
  const { revision: joinedAt, results } = reply;
  const [found] = results.at(-2)!.entries;
  if (found !== undefined) controller.abortSignal.throwIfAborted();
  const waiter = { key: queue.getKey(id), token: found?.createRevision ?? joinedAt };
  try {
    controller.abortSignal.throwIfAborted();
    const joined = found ? undefined : { revision: joinedAt, entries: results.at(-1)!.entries };
    const acquiredAt = await queue.wait(openStore(backend, controller), waiter, joined);
    return acquiredAt === undefined ? undefined : { ...waiter, lease, joinedAt, acquiredAt };
  } catch (error) {
    const { key, token } = waiter;
    const deletion = { kind: OperationKind.delete, key };
    const isOldest = { ...queue.range, target: Target.createRevision, relation: Relation.greater };
    const txn = { compares: [{ ...isOldest, number: token - 1 }], otherwise: [deletion] };
    const cleanup = {
      compares: [hasRevision(key, Target.modRevision, joinedAt)],
      operations: [found ? { kind: OperationKind.txn, txn } : deletion],
    };
    // If this fails too, the key remains until the client deletes it or its lease expires.
    await backend.write(cleanup, detached).catch(() => {});
    throw error;
  }
}

export function hasRevision(key: Uint8Array, target: Target, revision: number): Init<Compare> {
  return { key, target, relation: Relation.equal, number: revision };
}

/** Returns a store whose calls have the identity and the cancellation of `controller`. */
export function openStore(backend: Backend, controller: MprpcController): QueueStore {
  return {
    async read(read, revision) {
      const request = toReadRequest([{ ...createRead(noBytes), ...read }], revision);
      const reply = (await new Promise<object>((done) =>
        backend.store.range(request, controller, { format: writeResultEntry }, done),
      )) as StoreReply;
      if (reply.outcome === Outcome.compacted) return null;
      const error = findError(reply, controller);
      if (error !== null) throw error;
      return { revision: reply.revision, entries: decodeEntries(reply.results![0]!.chunks) };
    },
    watch(ranges, from) {
      const request = { ranges, from, previous: false, history: noBytes };
      try {
        return readEvents(backend.store.watch(request, controller, watchOptions), controller);
      } catch (error) {
        throw error instanceof StoreError ? toEtcdError(error, controller) : error;
      }
    },
  };
}
