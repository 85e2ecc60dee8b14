import type { RangeToRead } from "../../clerk/list.js";
import { toLatin1, noBytes } from "../../lib/bytes.js";
import {
  areOverlapping,
  existence,
  Outcome,
  Relation,
  Target,
  type Compare,
  type KvOperation,
  type KvReply,
  type Range,
  type Result,
} from "../../proto/keyValue.js";
import type { Init } from "../../proto/keyValueCodecs.js";
import type { MprpcController } from "../../rpc/mprpcController.js";
import { compareHolds } from "../state/evaluation.js";
import { Branch, type Plan } from "./branch.js";
import { etcdError } from "./errors.js";
import { etcdserverpb } from "./gen/messages.js";
import { leaseIdOf } from "./leaseIds.js";
import { checkRange, numberOf, rangeOf, readRange } from "./ranges.js";
import type { Store } from "./store.js";
import {
  checkDelete,
  checkPut,
  keepsSomething,
  checkLease,
  rangeWritten,
  type RequestOp,
  type TxnRequest,
} from "./writes.js";

type TxnResponse = etcdserverpb.TxnResponse.$Properties;

/** etcd's default for `--max-txn-ops`. */
const maxOperations = 128;

// --- validation

export function checkTransaction(request: TxnRequest): void {
  checkParts(request, maxOperations);
  keysWrittenBy(request.success);
  keysWrittenBy(request.failure);
}

function checkParts({ compare, success, failure }: TxnRequest, maxCount: number): void {
  const count = Math.max(compare.length, success.length, failure.length);
  if (count > maxCount) throw etcdError("tooManyOperations");
  if (compare.some(({ key }) => key.length === 0)) throw etcdError("emptyKey");
  for (const operation of [...success, ...failure]) checkOperation(operation, maxCount - count);
}

function checkOperation(operation: RequestOp, maxCount: number): void {
  const { request_range, request_put, request_delete_range, request_txn } = operation;
  if (request_range) checkRange(request_range);
  else if (request_put) checkPut(request_put);
  else if (request_delete_range) checkDelete(request_delete_range);
  else if (request_txn) checkParts(request_txn, maxCount);
  else throw etcdError("keyNotFound");
}

/** @throws RpcError if a key is put twice, or both put and deleted. Deleting a key twice is allowed. */
function keysWrittenBy(operations: readonly RequestOp[]): Written {
  const written = new Written();
  for (const operation of operations)
    if (operation.request_delete_range) written.deletes.push(rangeWritten(operation)!);
  for (const { request_txn } of operations) {
    if (!request_txn) continue;
    // Only one of the two branches runs, so they may write the same keys.
    const branches = [keysWrittenBy(request_txn.success), keysWrittenBy(request_txn.failure)];
    written.put(new Set(branches.flatMap(({ puts }) => [...puts])));
    written.deletes.push(...branches.flatMap(({ deletes }) => deletes));
  }
  for (const { request_put } of operations)
    if (request_put) written.put([toLatin1(request_put.key)]);
  return written;
}

class Written {
  readonly puts = new Set<string>();
  readonly deletes: Range[] = [];

  put(keys: Iterable<string>): void {
    for (const name of keys) {
      const key = { key: Buffer.from(name, "latin1"), end: noBytes };
      if (this.puts.has(name) || this.deletes.some((range) => areOverlapping(key, range)))
        throw etcdError("duplicateKey");
      this.puts.add(name);
    }
  }
}

// --- execution

/**
 * Executes a transaction. Most map to a single Write. One that the store can't express runs optimistically: this node
 * reads the keys that select the branches, then sends a Write that is conditional on those keys.
 */
export async function runTransaction(
  store: Store,
  request: TxnRequest,
  controller: MprpcController,
): Promise<TxnResponse> {
  const { success, failure } = request;
  const needsPlan = [success, failure].some((operations) => operations.some(mustBePlanned));
  if (needsPlan || [...success, ...failure].every(({ request_range }) => request_range))
    return runPlanned(store, request, controller);
  const compares = request.compare.map(compareOf);
  const [then, otherwise] = [new Branch(success), new Branch(failure)];
  const steps = { compares, operations: then.operations, otherwise: otherwise.operations };
  const reply = await store.write(steps, controller);
  const succeeded = reply.outcome === Outcome.ok;
  const responses = await (succeeded ? then : otherwise).buildResponse(store, reply, controller);
  return { header: store.header(reply.revision), succeeded, responses };
}

function mustBePlanned({ request_range, request_put, request_txn }: RequestOp): boolean {
  if (request_put) return keepsSomething(request_put);
  return Boolean(request_txn) || (request_range?.revision ?? 0n) !== 0n;
}

async function runPlanned(
  store: Store,
  request: TxnRequest,
  controller: MprpcController,
): Promise<TxnResponse> {
  for (;;) {
    const planner = new Planner(store, controller);
    const succeeded = await planner.decide(request);
    const branch = new Branch(succeeded ? request.success : request.failure, planner);
    // A read-only branch needs no log entry.
    const reply = branch.writes
      ? await store.write({ compares: planner.guards, operations: branch.operations }, controller)
      : await planner.read(branch.operations);
    if (reply.outcome === Outcome.comparedFalse) {
      store.largeReads.end(controller);
      continue;
    }
    const responses = await branch.buildResponse(store, reply, controller);
    return { header: store.header(reply.revision), succeeded, responses };
  }
}

/** Reads, at one revision, the keys that decide which branches of a transaction run. */
class Planner implements Plan {
  readonly taken = new Map<TxnRequest, boolean>();
  readonly past = new Map<etcdserverpb.RangeRequest, etcdserverpb.RangeResponse.$Properties>();
  /** Guard comparisons, which hold only while the same branches would be selected. */
  readonly guards: Init<Compare>[] = [];
  readonly #store: Store;
  readonly #controller: MprpcController;
  /** The revision of all reads, or 0 before the first one. */
  #revision = 0;

  constructor(store: Store, controller: MprpcController) {
    this.#store = store;
    this.#controller = controller;
  }

  /** Returns true if the success branch runs. Recursively plans the nested transactions of the selected branch. */
  async decide(request: TxnRequest): Promise<boolean> {
    const succeeded = await this.#allHold(request.compare);
    this.taken.set(request, succeeded);
    for (const operation of succeeded ? request.success : request.failure)
      await this.#prepare(operation);
    return succeeded;
  }

  /** Executes the operations of a read-only branch. */
  read(operations: readonly Init<KvOperation>[]): Promise<KvReply> {
    return this.#read(operations.map(({ read }) => read as RangeToRead));
  }

  async #allHold(compares: readonly etcdserverpb.Compare[]): Promise<boolean> {
    for (const compare of compares.map(compareOf)) {
      const refuted = await this.#refutationOf(compare);
      this.guards.push(refuted ?? compare);
      if (refuted !== null) return false;
    }
    return true;
  }

  /** Returns null if the comparison is true. Otherwise returns a guard that holds only while it remains false. */
  async #refutationOf(compare: Compare): Promise<Compare | null> {
    const { key, end, target } = compare;
    const read = { key, end, keysOnly: target !== Target.value };
    const { results } = await this.#read([read]);
    const [{ entries: first, more }] = results as [Result];
    const entries = more
      ? await this.#store.readRest(read, first, this.#revision, this.#controller)
      : first;
    const stays = { ...compare, target: Target.modRevision, relation: Relation.equal };
    if (entries.length === 0)
      return compareHolds(compare, undefined) ? null : { ...stays, number: 0 };
    const wrong = entries.find((entry) => !compareHolds(compare, entry));
    return wrong === undefined
      ? null
      : { ...stays, key: wrong.key, end: noBytes, number: wrong.modRevision };
  }

  async #prepare({ request_range, request_put, request_txn }: RequestOp): Promise<void> {
    if (request_txn) await this.decide(request_txn);
    else if (request_range && request_range.revision !== 0n)
      this.past.set(request_range, await readRange(this.#store, request_range, this.#controller));
    else if (request_put) await this.#preparePut(request_put);
  }

  /** Validates a put in advance, so that errors are reported in operation order, as in etcd. */
  async #preparePut(request: etcdserverpb.PutRequest): Promise<void> {
    await checkLease(this.#store, request, this.#controller);
    if (!keepsSomething(request)) return;
    const exists = existence(request.key);
    if ((await this.#refutationOf(exists)) !== null) throw etcdError("keyNotFound");
    this.guards.push(exists);
  }

  async #read(reads: readonly RangeToRead[]): Promise<KvReply> {
    const reply = await this.#store.read({ reads, revision: this.#revision }, this.#controller);
    this.#revision = reply.revision;
    return reply;
  }
}

// --- comparisons

const { CompareResult, CompareTarget } = etcdserverpb.Compare;
const relations = {
  [CompareResult.EQUAL]: Relation.equal,
  [CompareResult.GREATER]: Relation.greater,
  [CompareResult.LESS]: Relation.less,
  [CompareResult.NOT_EQUAL]: Relation.notEqual,
} as const;

function compareOf(compare: etcdserverpb.Compare): Compare {
  const { key, range_end, result } = compare;
  return { ...rangeOf(key, range_end), relation: relations[result], ...operandOf(compare) };
}

function operandOf(compare: etcdserverpb.Compare): Pick<Compare, "target" | "number" | "value"> {
  const { target, version, create_revision, mod_revision, value, lease } = compare;
  switch (target) {
    case CompareTarget.VERSION:
      return numbered(Target.version, version);
    case CompareTarget.CREATE:
      return numbered(Target.createRevision, create_revision);
    case CompareTarget.MOD:
      return numbered(Target.modRevision, mod_revision);
    case CompareTarget.VALUE:
      return { target: Target.value, number: 0, value: value ?? noBytes };
    default:
      return { target: Target.lease, number: 0, value: leaseIdOf(lease ?? 0n) };
  }
}

function numbered(
  target: Target,
  number: bigint | null | undefined,
): Pick<Compare, "target" | "number" | "value"> {
  return { target, number: numberOf(number ?? 0n), value: noBytes };
}
