/**
 * An independent reference model of the transaction semantics in keyValue.proto. It copies the state on every step and
 * does not track which leases exist.
 */
import { toLatin1, noBytes } from "../../../lib/bytes.js";
import {
  OperationKind,
  Outcome,
  Relation,
  Target,
  type Compare,
  type KvOperation,
  type Range,
  type RangeRead,
  type WriteRequest,
} from "../../../proto/keyValue.js";
import { replicated } from "../../../proto/limits.js";
import { findItems, type Item, type State } from "./changeLog.js";

export type Steps = Pick<WriteRequest, "compares" | "operations" | "otherwise">;

/** The expected result of an operation. */
export interface ExpectedResult {
  /** All matching items, before any limit is applied. */
  readonly items: readonly Item[];
  readonly keysOnly: boolean;
  readonly limit: number;
  /** 0 if the result has no count. */
  readonly count: number;
}

export interface Effect {
  readonly outcome: Outcome;
  /** The resulting state; identical to the input if nothing changed. */
  readonly after: State;
  readonly results: readonly ExpectedResult[];
}

const noResult: ExpectedResult = { items: [], keysOnly: false, limit: 0, count: 0 };

/** Returns the rejection reason for an operation, or null. `state` includes the preceding operations. */
export type RejectionCheck = (
  operation: KvOperation,
  state: State,
  operations: readonly KvOperation[],
) => Outcome | null;

/**
 * Applies the transaction to the state `before`, at the given revision.
 * @param findRejection rejects operations for reasons outside this model, such as a missing lease.
 */
export function applyTransaction(
  steps: Steps,
  before: State,
  revision: number,
  findRejection: RejectionCheck = () => null,
): Effect {
  const holds = steps.compares.every((compare) => isTrue(compare, before));
  const operations = holds ? steps.operations : steps.otherwise;
  const after = new Map(before);
  const outcome: Outcome = holds ? Outcome.ok : Outcome.comparedFalse;
  for (const operation of operations) {
    const rejection =
      findRejection(operation, after, operations) ?? write(operation, after, revision);
    if (rejection !== null) return { outcome: rejection, after: before, results: [] };
  }
  for (const { kind, lease } of operations)
    if (kind === OperationKind.revoke) deleteLeased(lease, after);
  const isChanged = [...after.values()].some((item) => before.get(toLatin1(item.key)) !== item);
  return {
    outcome,
    after: isChanged || after.size !== before.size ? after : before,
    results: operations.some(hasResult)
      ? operations.map((operation) => resultOf(operation, before, after))
      : [],
  };
}

export function resultOfRead(read: RangeRead, state: State): ExpectedResult {
  const items = findItems(state, read);
  if (read.countOnly) return { ...noResult, count: items.length };
  if (read.reverse) items.reverse();
  return { ...noResult, items, keysOnly: read.keysOnly, limit: read.limit };
}

// --- comparing

function isTrue(compare: Compare, state: State): boolean {
  const items = findItems(state, compare);
  const holds = (item?: Item): boolean => holdsFor(compare, item);
  return items.length === 0 ? holds() : items.every(holds);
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
  }[target]();
  return {
    [Relation.equal]: order === 0,
    [Relation.notEqual]: order !== 0,
    [Relation.less]: order < 0,
    [Relation.greater]: order > 0,
  }[relation];
}

// --- writing

/** Mutates `state`, or returns the reason why the operation is rejected. */
function write(operation: KvOperation, state: Map<string, Item>, revision: number): Outcome | null {
  const { kind, key, value, keepValue, number } = operation;
  const old = state.get(toLatin1(key));
  switch (kind) {
    case OperationKind.put:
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
      const text = old === undefined ? "0" : Buffer.from(old.value).toString("latin1");
      const sum = Number(text) + number;
      if (String(Number(text)) !== text || !Number.isSafeInteger(sum)) return Outcome.notANumber;
      put(Buffer.from(String(sum)), old?.lease ?? null);
      return null;
    }
    case OperationKind.delete:
      for (const item of findItems(state, operation)) state.delete(toLatin1(item.key));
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

// --- results

function hasResult({ kind, previous }: KvOperation): boolean {
  return kind === OperationKind.read || kind === OperationKind.delete || previous;
}

function resultOf(operation: KvOperation, before: State, after: State): ExpectedResult {
  const { kind, key, end, previous, read } = operation;
  if (kind === OperationKind.read && read !== null)
    return resultOfRead(read, previous ? before : after);
  const range: Range = { key, end: kind === OperationKind.delete ? end : noBytes };
  const items = hasResult(operation) ? findItems(before, range) : [];
  const count = kind === OperationKind.delete ? items.length : 0;
  return { ...noResult, items: previous ? items : [], count };
}
