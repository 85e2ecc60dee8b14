/**
 * An independent reference model of the transaction semantics in keyValue.proto. It copies the state on every step and
 * does not track which leases exist.
 */

import { toLatin1, noBytes } from "../../../../lib/bytes.js";
import {
  OperationKind,
  Outcome,
  Relation,
  SortBy,
  Target,
  type Compare,
  type KvOperation,
  type RangeRead,
  type Txn,
} from "../../../../proto/keyValue.js";
import { replicated } from "../../../../proto/limits.js";
import { findItems, type Item, type State } from "./changeLog.js";

export type Steps = Txn;

/** The expected result of an operation. */
export interface ExpectedResult {
  /** All matching items, before any limit is applied. */
  readonly items: readonly Item[];
  readonly keysOnly: boolean;
  readonly limit: number;
  /** 0 if the result has no count. */
  readonly count: number;
  /** For a nested transaction. */
  readonly succeeded: boolean;
  readonly results: readonly ExpectedResult[];
}

export interface Effect {
  readonly outcome: Outcome;
  /** The resulting state; identical to the input if nothing changed. */
  readonly after: State;
  readonly results: readonly ExpectedResult[];
}

const noResult: ExpectedResult = {
  items: [],
  keysOnly: false,
  limit: 0,
  count: 0,
  succeeded: false,
  results: [],
};

/** What the model cannot derive from the keys alone. */
export interface ModelContext {
  /** Returns the state at a past revision. */
  stateAt(revision: number): State;
  /** Called before each executed operation. Rejects it for a reason such as a missing lease. */
  findRejection?(operation: KvOperation): Outcome | null;
}

/** Applies the transaction to the state `before`, at the given revision. */
export function applyTransaction(
  steps: Steps,
  before: State,
  revision: number,
  context: ModelContext,
): Effect {
  const after = new Map(before);
  let isChanged = false;
  const ran = runBranch(steps);
  if (typeof ran === "number") return { outcome: ran, after: before, results: [] };
  return {
    outcome: ran.succeeded ? Outcome.ok : Outcome.comparedFalse,
    after: isChanged ? after : before,
    results: [...steps.operations, ...steps.otherwise].some(hasResult) ? ran.results : [],
  };

  function runBranch({ compares, operations, otherwise }: Steps): ExpectedResult | Outcome {
    const succeeded = allHold(compares, before);
    if (succeeded === null) return Outcome.notANumber;
    const results: ExpectedResult[] = [];
    for (const operation of succeeded ? operations : otherwise) {
      const result = context.findRejection?.(operation) ?? run(operation);
      if (typeof result === "number") return result;
      results.push(result);
    }
    return { ...noResult, succeeded, results };
  }

  function run(operation: KvOperation): ExpectedResult | Outcome {
    const { kind, read, txn, previous } = operation;
    if (txn !== null) return runBranch(txn);
    if (read !== null && read.revision >= revision) return Outcome.futureRevision;
    if (read !== null)
      return resultOfRead(read, read.revision === 0 ? after : context.stateAt(read.revision));
    if (kind === OperationKind.putNext) return putNext(operation);
    const items = findItems(after, operation);
    const { size } = after;
    const rejection = write(operation, after, revision);
    isChanged ||= size !== after.size || findItems(after, operation)[0] !== items[0];
    const count = kind === OperationKind.delete ? items.length : 0;
    return rejection ?? { ...noResult, items: previous ? items : [], count };
  }

  function putNext(operation: KvOperation): ExpectedResult | Outcome {
    const counter = toLatin1(operation.key);
    const count = toInteger(after.get(counter)) + 1;
    if (!Number.isSafeInteger(count) || count < 1) return Outcome.notANumber;
    const key = Buffer.from(`${counter}${String(count).padStart(16, "0")}#`, "latin1");
    const later = { key, end: Buffer.from(`${counter}:`, "latin1") };
    // Later keys count only if the transaction has found some, and has left some.
    const isOutOfOrder = [before, after].every((state) => findItems(state, later).length > 0);
    if (isOutOfOrder || after.has(toLatin1(key))) return Outcome.notANumber;
    const entry = { ...operation, kind: OperationKind.put, key };
    for (const step of [{ ...operation, kind: OperationKind.add, number: 1 }, entry]) {
      const result = context.findRejection?.(step) ?? run(step);
      if (typeof result === "number") return result;
    }
    return { ...noResult, count };
  }
}

export function resultOfRead(read: RangeRead, state: State): ExpectedResult {
  const all = findItems(state, read);
  const count = read.countOnly || read.withCount ? all.length : 0;
  if (read.countOnly) return { ...noResult, count };
  const items = all
    .filter(({ modRevision }) => isWithin(modRevision, read.minModRevision, read.maxModRevision))
    .filter((item) => isWithin(item.createRevision, read.minCreateRevision, read.maxCreateRevision))
    .sort((a, b) => (read.reverse ? -1 : 1) * orders[read.sortBy](a, b));
  return { ...noResult, items, count, keysOnly: read.keysOnly, limit: read.limit };
}

const isWithin = (revision: number, min: number, max: number): boolean =>
  revision >= min && revision <= (max || Infinity);

const orders: Record<SortBy, (a: Item, b: Item) => number> = {
  [SortBy.key]: (a, b) => Buffer.compare(a.key, b.key),
  [SortBy.version]: (a, b) => a.version - b.version,
  [SortBy.createRevision]: (a, b) => a.createRevision - b.createRevision,
  [SortBy.modRevision]: (a, b) => a.modRevision - b.modRevision,
  [SortBy.value]: (a, b) => Buffer.compare(a.value, b.value),
};

function hasResult({ read, txn, kind, previous }: KvOperation): boolean {
  const hasCount = kind === OperationKind.delete || kind === OperationKind.putNext;
  return read !== null || txn !== null || hasCount || previous;
}

// --- comparing

/** Returns null if a "number" comparison finds no integer before any comparison is false. */
function allHold(compares: readonly Compare[], state: State): boolean | null {
  for (const compare of compares) {
    const items = findItems(state, compare);
    for (const item of items.length === 0 ? [undefined] : items) {
      if (compare.target === Target.number && Number.isNaN(toInteger(item))) return null;
      if (!holdsFor(compare, item)) return false;
    }
  }
  return true;
}

function toInteger(item?: Pick<Item, "value">): number {
  const text = item === undefined ? "0" : toLatin1(item.value);
  const number = Number(text);
  return String(number) === text && Number.isSafeInteger(number) ? number : NaN;
}

/** A missing item means that the key does not exist. */
export function holdsFor(
  { target, relation, number, value }: Compare,
  item?: Omit<Item, "key">,
): boolean {
  if (target === Target.value && item === undefined) return false;
  const order = {
    [Target.value]: () => Buffer.compare(item?.value ?? noBytes, value),
    [Target.version]: () => (item?.version ?? 0) - number,
    [Target.createRevision]: () => (item?.createRevision ?? 0) - number,
    [Target.modRevision]: () => (item?.modRevision ?? 0) - number,
    [Target.lease]: () => Buffer.compare(item?.lease ?? noBytes, value),
    [Target.number]: () => toInteger(item) - number,
  }[target]();
  return {
    [Relation.equal]: order === 0,
    [Relation.notEqual]: order !== 0,
    [Relation.less]: order < 0,
    [Relation.greater]: order > 0,
    [Relation.lessOrEqual]: order <= 0,
    [Relation.greaterOrEqual]: order >= 0,
  }[relation];
}

// --- writing

/** Mutates `state`, or returns the reason why the operation is rejected. */
function write(operation: KvOperation, state: Map<string, Item>, revision: number): Outcome | null {
  const { kind, key, value, keepValue, number } = operation;
  const old = state.get(toLatin1(key));
  switch (kind) {
    case OperationKind.put:
      if (operation.mustExist && old === undefined) return Outcome.keyNotFound;
      if (keepValue && old === undefined) return null;
      put(keepValue ? old!.value : value, leaseOf(operation, old));
      return null;
    case OperationKind.append: {
      const longer = Buffer.concat([old?.value ?? noBytes, value]);
      if (longer.length > replicated.maxValueBytes) return Outcome.valueTooLarge;
      put(longer, old?.lease ?? null);
      return null;
    }
    case OperationKind.add: {
      const sum = toInteger(old) + number;
      if (!Number.isSafeInteger(sum)) return Outcome.notANumber;
      put(Buffer.from(String(sum)), old?.lease ?? null);
      return null;
    }
    case OperationKind.delete:
      for (const item of findItems(state, operation)) state.delete(toLatin1(item.key));
      return null;
    case OperationKind.revoke:
      deleteLeased(operation.lease, state);
      return null;
    default:
      return null;
  }

  function put(content: Uint8Array, lease: Uint8Array | null): void {
    state.set(toLatin1(key), {
      key,
      value: content,
      createRevision: old?.createRevision ?? revision,
      modRevision: revision,
      version: (old?.version ?? 0) + 1,
      lease,
    });
  }
}

function leaseOf({ lease, ttlMs, keepLease }: KvOperation, old?: Item): Uint8Array | null {
  if (keepLease) return old?.lease ?? null;
  return lease.length > 0 || ttlMs > 0 ? lease : null;
}

export function deleteLeased(lease: Uint8Array, state: Map<string, Item>): void {
  for (const [name, item] of state)
    if (item.lease !== null && Buffer.compare(item.lease, lease) === 0) state.delete(name);
}
