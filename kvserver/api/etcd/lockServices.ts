/** etcd's `Lock` and `Election` services, which run a `WaitQueue` over this node's store. */

import { WaitQueue, type QueueEntries, type QueueStore } from "../../../clerk/locks/waitQueue.js";
import { RequestError } from "../../../cluster/requestError.js";
import { noBytes } from "../../../lib/bytes.js";
import {
  OperationKind,
  Outcome,
  Relation,
  Target,
  type KvOperation,
  type Range,
} from "../../../proto/keyValue.js";
import { decodeEntries, writeResultEntry, type Init } from "../../../proto/keyValueCodecs.js";
import { createRead } from "../../../proto/keyValueParts.js";
import { tag } from "../../../rpc/handCodec.js";
import { MprpcController } from "../../../rpc/mprpcController.js";
import type { StreamSource } from "../../../rpc/service.js";
import { RpcError, RpcStatus } from "../../../rpc/status.js";
import { type StoreReply } from "../../store.js";
import {
  awaitEvent,
  nativeWatchOptions,
  readEvents,
  type WatchOptions,
} from "../../watch/events.js";
import type { Backend } from "./backend.js";
import { createLeaseNumber, toLeaseId, toNumber, toReadRequest } from "./convert.js";
import { etcdError, findError, throwInnerClientError, toEtcdError } from "./etcdErrors.js";
import type { v3electionpb as pb, v3lockpb } from "./gen/messages.js";
import { Election, Lock } from "./gen/services.js";
import { writeKeyValue } from "./responses.js";

/** TTL of the lease that is granted when the client supplies none. */
const defaultTtlMs = 60_000;

const watchOptions = {
  ...nativeWatchOptions,
  allowsFragments: false,
  reportsProgress: false,
  reportsCatchUp: false,
};
const deletionOptions = { ...watchOptions, omitsPuts: true };

/** Implements etcd's `Lock` service, compatible with `etcdctl lock`. */
export class LockService extends Lock {
  readonly #backend: Backend;

  constructor(backend: Backend) {
    super();
    this.#backend = backend;
  }

  override async Lock(request: v3lockpb.LockRequest, controller: MprpcController) {
    const held = await acquire(this.#backend, request, controller);
    if (held === undefined) throw new RpcError(RpcStatus.UNKNOWN, "mutex: session is expired");
    return { header: this.#backend.header(held.acquiredAt), key: held.key };
  }

  override async Unlock({ key }: v3lockpb.UnlockRequest, controller: MprpcController) {
    if (key.length === 0) throwInnerClientError(etcdError("emptyKey"));
    const operations = [{ kind: OperationKind.delete, key }];
    const { revision } = await this.#backend
      .write({ operations }, controller)
      .catch(throwInnerClientError);
    return { header: this.#backend.header(revision) };
  }
}

/** Implements etcd's `Election` service, compatible with `etcdctl elect`. */
export class ElectionService extends Election {
  readonly #backend: Backend;

  constructor(backend: Backend) {
    super();
    this.#backend = backend;
  }

  override async Campaign(request: pb.CampaignRequest, controller: MprpcController) {
    const won = await acquire(this.#backend, request, controller);
    // The candidate's key may have been deleted during the wait. etcd omits this check, so two of its clients can both
    // consider themselves the leader.
    if (won === undefined) throw new RpcError(RpcStatus.UNKNOWN, "election: not leader");
    const leader = { name: request.name, key: won.key, rev: BigInt(won.token), lease: won.lease };
    return { header: this.#backend.header(won.joinedAt), leader };
  }

  override async Proclaim({ leader, value }: pb.ProclaimRequest, controller: MprpcController) {
    const put = { kind: OperationKind.put, value, lease: toLeaseId(leader?.lease ?? 0n) };
    const { outcome, revision } = await this.#writeLeaderKey(leader, put, controller);
    if (outcome !== Outcome.ok) throw new RpcError(RpcStatus.UNKNOWN, "election: not leader");
    return { header: this.#backend.header(revision) };
  }

  override async Leader({ name }: pb.LeaderRequest, controller: MprpcController) {
    const store = openStore(this.#backend, controller);
    const first = await new WaitQueue(name).readFirst(store).catch(throwInnerClientError);
    if (first.entries.length === 0) throw new RpcError(RpcStatus.UNKNOWN, "election: no leader");
    return this.#toResponse(first);
  }

  /** Streams every leader change and every proclaimed value. */
  override async *Observe({ name }: pb.LeaderRequest, controller: MprpcController) {
    for await (const first of new WaitQueue(name).observe(openStore(this.#backend, controller)))
      if (first.entries.length > 0) yield this.#toResponse(first);
  }

  override async Resign({ leader }: pb.ResignRequest, controller: MprpcController) {
    const reply = await this.#writeLeaderKey(leader, { kind: OperationKind.delete }, controller);
    return { header: this.#backend.header(reply.revision) };
  }

  /** Applies `operation` to the leader's key, if it still has its original create revision. */
  #writeLeaderKey(
    leader: pb.LeaderKey | null,
    operation: Init<KvOperation>,
    controller: MprpcController,
  ) {
    if (!leader) throw new RpcError(RpcStatus.UNKNOWN, '"leader" field must be provided');
    const { key, rev } = leader;
    const number = toNumber(rev);
    const compares = [{ key, target: Target.createRevision, relation: Relation.equal, number }];
    const txn = { compares, operations: [{ ...operation, key }] };
    return this.#backend.write(txn, controller).catch(throwInnerClientError);
  }

  #toResponse({ revision, entries: [first] }: QueueEntries): object {
    return this.#backend.createResponse(revision, (out) => writeKeyValue(out, tag.bytes2, first!));
  }
}

/**
 * Joins a queue and waits until the key is the oldest. Resolves to the waiter, its lease and the revisions at which it
 * joined and acquired, or to undefined if the key was deleted first.
 *
 * A client that times out retries with the same lease, and so with the same key, while its first call may be delayed
 * arbitrarily on another node. A failed call must therefore never delete a key that another call holds:
 *
 * - Every join rewrites the key, and a call deletes it only if no join has followed its own.
 * - A call that found the key may itself be the delayed one. It deletes the key only while an older one exists, and
 *   not at all if it was canceled before its join completed.
 */
async function acquire(
  backend: Backend,
  request: { readonly name: Uint8Array; readonly lease: bigint; readonly value?: Uint8Array },
  controller: MprpcController,
) {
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
      compares: [{ key, target: Target.modRevision, relation: Relation.equal, number: joinedAt }],
      operations: [found ? { kind: OperationKind.txn, txn } : deletion],
    };
    // If this fails too, the key remains until the client deletes it or its lease expires.
    await backend.write(cleanup, detached).catch(() => {});
    throw error;
  }
}

/** Returns a store whose calls have the identity and the cancellation of `controller`. */
function openStore(backend: Backend, controller: MprpcController): QueueStore {
  const open = (ranges: readonly Range[], from: number, options: WatchOptions): StreamSource => {
    const request = { ranges, from, previous: false, history: noBytes };
    try {
      return backend.store.watch(request, controller, options);
    } catch (error) {
      throw error instanceof RequestError ? toEtcdError(error, controller) : error;
    }
  };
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
    awaitDeletion: async (ranges, from) => ({
      revision: await awaitEvent(open(ranges, from, deletionOptions), controller),
    }),
    watch: (ranges, from) => readEvents(open(ranges, from, watchOptions), controller),
  };
}
