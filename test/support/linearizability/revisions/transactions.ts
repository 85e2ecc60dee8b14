/**
 * Checks strict serializability of multi-key transactions. The revisions in the responses give the serial order, so no
 * search is needed: the checker replays the transactions against a reference model and compares every response and
 * every change.
 */

import { listOperations } from "../../../../kvserver/state/log/operationRules.js";
import { equalBytes, noBytes } from "../../../../lib/bytes.js";
import { Outcome, type Result } from "../../../../proto/keyValue.js";
import { HistoryError } from "../operation.js";
import {
  applyChanges,
  isSame,
  type ChangeLog,
  type Item,
  type LoggedChange,
  type State,
} from "./changeLog.js";
import {
  describe,
  describeCall,
  type StoreResponse,
  type StoreCall,
  type WriteCall,
} from "./storeCall.js";
import {
  applyTransaction,
  resultOfRead,
  type Effect,
  type ExpectedResult,
} from "./transactionModel.js";

/** A call that received a response. */
type CompletedCall = StoreCall & { readonly response: StoreResponse };

/**
 * Each revision of `log` must have exactly one cause: a completed transaction, an indeterminate one, or lease expiry.
 * Responses at revision 1 predate revision counting and are not checked.
 * @throws HistoryError with NOT_SERIALIZABLE.
 */
export function checkTransactions(log: ChangeLog, calls: readonly StoreCall[]): void {
  new Replay(log, calls).run();
}

/** The states before and after a revision. */
interface Step {
  readonly before: State;
  readonly after: State;
  readonly revision: number;
}

/**
 * Whether a completed call created its revision or only observed it. A deletion can be either, because its response
 * does not say whether the key still existed.
 */
type Role = "cause" | "observer" | "either";

class Replay {
  readonly #log: ChangeLog;
  /** Keyed by response revision. */
  readonly #completed = new Map<number, CompletedCall[]>();
  readonly #unknown: readonly WriteCall[];
  /** For each call, the highest revision returned to any client before the call started. */
  readonly #seenBefore: ReadonlyMap<StoreCall, number>;
  /** Revisions that only an indeterminate call can explain, each with its candidate calls. */
  readonly #unexplained = new Map<number, readonly WriteCall[]>();

  constructor(log: ChangeLog, calls: readonly StoreCall[]) {
    this.#log = log;
    this.#unknown = calls.filter(
      (call) => call.kind === "write" && call.response === null,
    ) as WriteCall[];
    this.#seenBefore = seenBefore(calls);
    for (const call of calls.filter(isCompleted)) {
      const { revision } = call.response;
      if (revision > log.revision)
        fail(`no replica has reached the revision of ${describeCall(call)}`);
      const together = this.#completed.get(revision);
      if (together === undefined) this.#completed.set(revision, [call]);
      else together.push(call);
    }
  }

  run(): void {
    let before: State = this.#log.stateAt(1);
    for (let revision = 2; revision <= this.#log.revision; revision++) {
      const changes = this.#log.changesOf(revision);
      const after = new Map(before);
      applyChanges(after, changes);
      const step = { before, after, revision };
      const calls = this.#completed.get(revision) ?? [];
      const roles = calls.map((call) => this.#roleOf(call, step));
      const causes = calls.filter((_, at) => roles[at] === "cause");
      if (causes.length > 1)
        fail(`revision ${revision} has two causes: ${causes.map(describeCall).join("; ")}`);
      const isExplained = causes.length > 0 || roles.includes("either") || isExpiry(changes);
      if (!isExplained) this.#unexplained.set(revision, this.#causesOf(step));
      before = after;
    }
    this.#assignCauses();
  }

  #roleOf(call: CompletedCall, { before, after, revision }: Step): Role {
    const seen = this.#seenBefore.get(call)!;
    if (call.kind === "read") {
      let expected = call.request.reads.map((read) => resultOfRead(read, after));
      if (call.request.valuesOnly === true) expected = expected.map(keepOnlyValues);
      if (!areResults(call.response.results, expected))
        fail(`expected ${describe(expected)} at this revision: ${describeCall(call)}`);
      const isNewest = call.request.revision === 0 && !call.request.stale;
      return isNewest && revision < seen ? failStale(call, seen) : "observer";
    }
    if (revision < seen) failStale(call, seen);
    if (isRejectedForLease(call)) return "observer";
    const found = applyTransaction(call.request, after, revision + 1, this.#log);
    const isObserver = found.after === after && matchesResponse(call, found);
    const made = applyTransaction(call.request, before, revision, this.#log);
    const isCause = revision > seen && isEqual(made.after, after) && matchesResponse(call, made);
    if (isCause) return isObserver ? "either" : "cause";
    if (isObserver) return "observer";
    const { outcome, results } = made;
    const expected = `expected the response ${describe({ outcome, results })}`;
    const changes = describe(this.#log.changesOf(revision));
    return fail(`${expected}, and the changes are ${changes}: ${describeCall(call)}`);
  }

  /** Returns the indeterminate transactions that transform `before` into `after`. */
  #causesOf({ before, after, revision }: Step): readonly WriteCall[] {
    const causes = this.#unknown.filter(
      (call) =>
        this.#seenBefore.get(call)! < revision &&
        isEqual(applyTransaction(call.request, before, revision, this.#log).after, after),
    );
    if (causes.length > 0) return causes;
    return fail(`no client requested ${describe(this.#log.changesOf(revision))}`);
  }

  /** Assigns a distinct cause to each revision by bipartite matching (augmenting paths). */
  #assignCauses(): void {
    const revisionOf = new Map<WriteCall, number>();
    const assign = (revision: number, tried: Set<WriteCall>): boolean => {
      for (const call of this.#unexplained.get(revision)!) {
        if (tried.has(call)) continue;
        tried.add(call);
        const other = revisionOf.get(call);
        if (other !== undefined && !assign(other, tried)) continue;
        revisionOf.set(call, revision);
        return true;
      }
      return false;
    };
    for (const [revision, [call]] of this.#unexplained) {
      if (!assign(revision, new Set()))
        fail(
          `a transaction was applied twice, last at revision ${revision}: ${describeCall(call!)}`,
        );
    }
  }
}

function failStale(call: StoreCall, seen: number): never {
  return fail(`revision ${seen} had been returned before this call started: ${describeCall(call)}`);
}

function fail(detail: string): never {
  throw new HistoryError("NOT_SERIALIZABLE", detail);
}

function isCompleted(call: StoreCall): call is CompletedCall {
  return call.response !== null;
}

function seenBefore(calls: readonly StoreCall[]): Map<StoreCall, number> {
  const returned = calls.filter(isCompleted).toSorted((a, b) => a.returnTime - b.returnTime);
  const seen = new Map<StoreCall, number>();
  let newest = 1;
  let next = 0;
  for (const call of calls.toSorted((a, b) => a.callTime - b.callTime)) {
    for (; next < returned.length && returned[next]!.returnTime < call.callTime; next++)
      newest = Math.max(newest, returned[next]!.response.revision);
    seen.set(call, newest);
  }
  return seen;
}

/** Lease expiry only deletes keys that have a lease. */
function isExpiry(changes: readonly LoggedChange[]): boolean {
  return changes.every(({ before, now }) => now === undefined && before?.lease !== null);
}

function isEqual(a: State, b: State): boolean {
  if (a.size !== b.size) return false;
  for (const [name, item] of a) {
    const other = b.get(name);
    if (other !== item && !(isSame(item, other) && isSameLease(item, other!))) return false;
  }
  return true;
}

function isSameLease(a: Item, b: Item): boolean {
  return a.lease === null || b.lease === null ? a.lease === b.lease : equalBytes(a.lease, b.lease);
}

// --- responses

/** The model does not track leases, so it accepts lease-related rejections as given. */
function isRejectedForLease({ request, response }: WriteCall & CompletedCall): boolean {
  if (response.outcome !== Outcome.leaseNotFound && response.outcome !== Outcome.leaseExists)
    return false;
  return listOperations(request).some(({ lease }) => lease.length > 0);
}

function keepOnlyValues(result: ExpectedResult): ExpectedResult {
  const empty = { key: noBytes, createRevision: 0, modRevision: 0, version: 0, lease: null };
  return { ...result, items: result.items.map(({ value }) => ({ ...empty, value })) };
}

function matchesResponse({ response }: CompletedCall, { outcome, results }: Effect): boolean {
  return response.outcome === outcome && areResults(response.results, results);
}

function areResults(
  results: readonly Result[] | null,
  expected: readonly ExpectedResult[],
): boolean {
  if (results === null) return true;
  return (
    results.length === expected.length &&
    results.every((result, at) => isResult(result, expected[at]!))
  );
}

function isResult(result: Result, expected: ExpectedResult): boolean {
  const { entries, count, more, succeeded, results } = result;
  if (succeeded !== expected.succeeded || !areResults(results, expected.results)) return false;
  const { items, keysOnly, limit } = expected;
  const isComplete = entries.length === items.length;
  if (count !== expected.count || more === isComplete || entries.length > items.length)
    return false;
  if (limit > 0 && entries.length > limit) return false;
  return entries.every((entry, at) => {
    const item = items[at]!;
    return (
      equalBytes(entry.key, item.key) &&
      equalBytes(entry.value, keysOnly ? noBytes : item.value) &&
      entry.createRevision === item.createRevision &&
      entry.modRevision === item.modRevision &&
      entry.version === item.version &&
      // The lease of a superseded version is unknown.
      (entry.lease.length === 0 || equalBytes(entry.lease, item.lease ?? noBytes))
    );
  });
}
