import type { RangeToRead } from "../../clerk/list.js";
import { toLatin1, noBytes } from "../../lib/bytes.js";
import {
  areOverlapping,
  OperationKind,
  type KvEntry,
  type KvOperation,
  type KvReply,
  type Result,
} from "../../proto/keyValue.js";
import type { Init } from "../../proto/keyValueCodecs.js";
import type { MprpcController } from "../../rpc/mprpcController.js";
import { etcdError } from "./errors.js";
import type { etcdserverpb } from "./gen/messages.js";
import { leaseIdOf } from "./leaseIds.js";
import { keyValueOf } from "./keyValue.js";
import { buildRangeResponse, RangeQuery, rangeOf } from "./ranges.js";
import type { Store } from "./store.js";
import {
  deleteOperation,
  putOperation,
  rangeWritten,
  without,
  type RequestOp,
  type TxnRequest,
} from "./writes.js";

type ResponseOp = etcdserverpb.ResponseOp.$Properties;

/** Results of the reads that this node performs before it builds a transaction's Write request. */
export interface Plan {
  /** For each nested transaction, true if its success branch runs. */
  readonly taken: ReadonlyMap<TxnRequest, boolean>;
  /** Responses to the range requests that read historical revisions. */
  readonly past: ReadonlyMap<etcdserverpb.RangeRequest, etcdserverpb.RangeResponse.$Properties>;
}

export const noPlan: Plan = { taken: new Map(), past: new Map() };

/** Builds the response to one operation from the Write result. */
type ResponseBuilder = (outcome: WriteOutcome) => ResponseOp | Promise<ResponseOp>;

/**
 * Translates one branch of an etcd transaction into store operations, and their results into etcd responses.
 *
 * In etcd, each operation sees the effects of earlier ones, whereas a store read sees all of the transaction's writes
 * or none. A read between two writes to its range is therefore computed from the pre-transaction state.
 */
export class Branch {
  readonly operations: Init<KvOperation>[] = [];
  readonly #requests: readonly RequestOp[];
  readonly #plan: Plan;
  /** The branch's operations, with nested transactions flattened. */
  readonly #all: readonly RequestOp[];
  readonly #builders: readonly ResponseBuilder[];

  constructor(requests: readonly RequestOp[], plan: Plan = noPlan) {
    this.#requests = requests;
    this.#plan = plan;
    this.#all = flatten(requests, plan);
    this.#builders = this.#all.map((request, at) => this.#translate(request, at));
  }

  get writes(): boolean {
    return this.#all.some((request) => rangeWritten(request) !== null);
  }

  /** Builds the responses after `operations` have been applied. */
  async buildResponse(
    store: Store,
    reply: KvReply,
    controller: MprpcController,
  ): Promise<ResponseOp[]> {
    const outcome = new WriteOutcome(store, reply, controller, this.operations);
    const responses: ResponseOp[] = [];
    for (const buildResponse of this.#builders) responses.push(await buildResponse(outcome));
    return nest(this.#requests, this.#plan, responses.values());
  }

  #add(operation: Init<KvOperation>): number {
    return this.operations.push(operation) - 1;
  }

  #translate(request: RequestOp, at: number): ResponseBuilder {
    const { request_range, request_put, request_delete_range } = request;
    if (request_put) return this.#put(request_put);
    if (request_delete_range) return this.#delete(request_delete_range, at);
    return this.#range(request_range!, at);
  }

  #put(request: etcdserverpb.PutRequest): ResponseBuilder {
    const index = this.#add(putOperation(request));
    return (outcome) => {
      outcome.hasChanged = true;
      const [previous] = request.prev_kv ? outcome.resultAt(index).entries : [];
      const { header } = outcome;
      const prev_kv = previous === undefined ? {} : { prev_kv: keyValueOf(previous) };
      return { response_put: { header, ...prev_kv } };
    };
  }

  /** Skips keys that an earlier operation has already deleted. */
  #delete(request: etcdserverpb.DeleteRangeRequest, at: number): ResponseBuilder {
    const writes = this.#writesTo(request, 0, at);
    // etcd allows a put and a delete of one key in different nested transactions. The store does not.
    if (writes.some(({ request_put }) => request_put)) throw etcdError("duplicateKey");
    const earlier = writes.map((write) => rangeWritten(write)!);
    const operation = deleteOperation(request);
    const parts = without(operation, earlier).map((range) => ({ ...operation, ...range }));
    const indexes = parts.map((part) => this.#add(part));
    return async (outcome) => {
      let deleted = 0;
      const entries: KvEntry[] = [];
      for (const [i, index] of indexes.entries()) {
        deleted += outcome.resultAt(index).count;
        if (request.prev_kv) entries.push(...(await outcome.entriesAt(index, parts[i]!, true)));
      }
      if (deleted > 0) outcome.hasChanged = true;
      const { header } = outcome;
      const prev_kvs = entries.map(keyValueOf);
      return { response_delete_range: { header, deleted: BigInt(deleted), prev_kvs } };
    };
  }

  #range(request: etcdserverpb.RangeRequest, at: number): ResponseBuilder {
    const past = this.#plan.past.get(request);
    if (past !== undefined) return ({ header }) => ({ response_range: { ...past, header } });
    const query = new RangeQuery(request);
    const earlier = this.#writesTo(request, 0, at);
    const previous = this.#writesTo(request, at + 1).length > 0;
    if (previous && earlier.length > 0) return this.#rangeBetween(query, earlier);
    const indexes = query.reads.map((read) =>
      this.#add({ kind: OperationKind.read, read, previous }),
    );
    return async (outcome) => {
      const { store, controller, header } = outcome;
      const results = indexes.map((index) => outcome.resultAt(index));
      const revision = outcome.revision(previous);
      const response = await buildRangeResponse(store, query, results, revision, controller);
      return { response_range: { header, ...response } };
    };
  }

  #rangeBetween(query: RangeQuery, earlier: readonly RequestOp[]): ResponseBuilder {
    const { range: read } = query;
    const index = this.#add({ kind: OperationKind.read, read, previous: true });
    return async (outcome) => {
      const before = await outcome.entriesAt(index, read, true);
      const entries = afterWrites(before, earlier, outcome.revision(false));
      return { response_range: { header: outcome.header, ...query.buildResponseFromAll(entries) } };
    };
  }

  /** Returns the operations in [from, end) that write to the given range. */
  #writesTo(
    { key, range_end }: Pick<etcdserverpb.RangeRequest, "key" | "range_end">,
    from: number,
    end?: number,
  ): RequestOp[] {
    return this.#all.slice(from, end).filter((request) => {
      const written = rangeWritten(request);
      return written !== null && areOverlapping(written, rangeOf(key, range_end));
    });
  }
}

/** Wraps the store's reply and tracks state while the responses are built in operation order. */
class WriteOutcome {
  /** True once any operation processed so far has modified the store. */
  hasChanged = false;
  readonly store: Store;
  readonly controller: MprpcController;
  readonly #reply: KvReply;
  readonly #before: number;

  constructor(
    store: Store,
    reply: KvReply,
    controller: MprpcController,
    operations: readonly Init<KvOperation>[],
  ) {
    this.store = store;
    this.controller = controller;
    this.#reply = reply;
    const hasChanged = operations.some(
      ({ kind }, index) =>
        kind === OperationKind.put ||
        (kind === OperationKind.delete && this.resultAt(index).count > 0),
    );
    this.#before = hasChanged ? reply.revision - 1 : reply.revision;
  }

  /** @param previous if true, returns the revision before the transaction. */
  revision(previous: boolean): number {
    return previous ? this.#before : this.#reply.revision;
  }

  get header(): etcdserverpb.ResponseHeader.$Properties {
    return { revision: BigInt(this.revision(!this.hasChanged)) };
  }

  /** @throws RpcError if the Write was retried and the results of its first execution are no longer available. */
  resultAt(index: number): Result {
    const result = this.#reply.results[index];
    if (result === undefined) throw etcdError("timeout");
    return result;
  }

  /** Returns all entries of a result, fetching further pages if the reply was truncated. */
  async entriesAt(
    index: number,
    read: RangeToRead,
    previous: boolean,
  ): Promise<readonly KvEntry[]> {
    const { entries, more } = this.resultAt(index);
    if (!more) return entries;
    return this.store.readRest(read, entries, this.revision(previous), this.controller);
  }
}

function flatten(requests: readonly RequestOp[], plan: Plan): RequestOp[] {
  return requests.flatMap((request) => {
    const { request_txn } = request;
    return request_txn ? flatten(branchTaken(request_txn, plan), plan) : [request];
  });
}

function branchTaken(request: TxnRequest, plan: Plan): readonly RequestOp[] {
  return plan.taken.get(request) === true ? request.success : request.failure;
}

/** Groups the responses to the operations of each nested transaction into one response for that transaction. */
function nest(
  requests: readonly RequestOp[],
  plan: Plan,
  responses: Iterator<ResponseOp>,
): ResponseOp[] {
  return requests.map(({ request_txn }): ResponseOp => {
    if (!request_txn) return responses.next().value!;
    const succeeded = plan.taken.get(request_txn)!;
    const inner = nest(branchTaken(request_txn, plan), plan, responses);
    return { response_txn: { header: {}, succeeded, responses: inner } };
  });
}

/** Applies `writes` to a range's entries in memory. @param revision the transaction's revision. */
function afterWrites(
  before: readonly KvEntry[],
  writes: readonly RequestOp[],
  revision: number,
): KvEntry[] {
  const entries = new Map(before.map((entry) => [toLatin1(entry.key), entry]));
  for (const write of writes) {
    const { request_put: put } = write;
    if (put) {
      const old = entries.get(toLatin1(put.key));
      entries.set(toLatin1(put.key), {
        key: put.key,
        value: put.ignore_value ? old!.value : put.value,
        createRevision: old?.createRevision ?? revision,
        modRevision: revision,
        version: (old?.version ?? 0) + 1,
        lease: put.ignore_lease ? old!.lease : leaseIdOf(put.lease),
        ttlMs: 0,
      });
      continue;
    }
    const deleted = rangeWritten(write)!;
    for (const [name, { key }] of entries)
      if (areOverlapping({ key, end: noBytes }, deleted)) entries.delete(name);
  }
  return [...entries.values()].sort((a, b) => Buffer.compare(a.key, b.key));
}
