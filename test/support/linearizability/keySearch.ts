/**
 * Searches for a linearization of the operations on one key.
 *
 * This is the algorithm of Wing and Gong ("Testing and verifying concurrent objects", 1993) with
 * Lowe's cache of visited configurations. It linearizes one operation at a time and backtracks;
 * each must have been called before the first return among the remaining operations.
 * These rules prune orders that can't succeed or are equivalent to another one:
 * - No-ops are linearized eagerly: a get that returned the current value, and an unobserved write
 *   while no remaining get can observe the value.
 * - Among equal writes, the one that returns first is linearized first.
 * - An unknown write is tried last, and only where the next get can observe it. Configurations
 *   reachable without it are not searched again.
 * - The output of the get that returns next must start with the current value, or with the value of
 *   a put that can still precede the get.
 * - No put is linearized while gets remain that read from the previous put (that put's "lineage", see
 *   writeFacts.ts), and an observed append is linearized only at the position where it was observed.
 */

import { ConfigCache } from "./configCache.js";
import { noOutput, type KeyHistory } from "./keyHistory.js";
import type { Operation } from "./operation.js";
import { OpLists } from "./opLists.js";
import { ValueStates, lost, missing } from "./valueStates.js";
import { firstLineage, unseen, unseenByRead } from "./writeFacts.js";

/** Called at each step; returns whether the search may continue. */
export type Permit = (memoryBytes: number) => boolean;

/** A linearization of all required operations, or null if there is none. */
export type SearchResult = readonly Operation[] | null | "stopped";

// Lists of the remaining operations, in call order.
const getList = 0;
const requiredList = 1;
const optionalList = 2;

export class KeySearch {
  readonly #history: KeyHistory;
  readonly #states: ValueStates;
  readonly #cache: ConfigCache;
  readonly #byCall: OpLists;
  /** List 0 holds the remaining gets in return order; list 1 + i holds the remaining puts of `puts[i]`. */
  readonly #byNeed: OpLists;
  /** The remaining gets, grouped by the put that they read from (lineage), shortest output first. */
  readonly #byLineage: OpLists;
  /** Index in `#byLineage` of the list of gets that cannot be traced to a single put. */
  readonly #unread: number;
  /** The remaining optional writes; equal writes share a list. */
  readonly #alike: OpLists;
  readonly #linearized: Uint8Array;
  /** The linearized operations that have not returned at `position`, and those that never will. */
  readonly #inFlight: Int32Array;
  readonly #optionalUsed: Int32Array;

  /** Number of completed operations in `byReturn`. The next one is not linearized yet. */
  #position = 0;
  #state = missing;
  #lineage = firstLineage;
  /** The search stack: the linearized operations, and the configuration before each. */
  #depth = 0;
  readonly #order: Int32Array;
  readonly #positionsBefore: Int32Array;
  readonly #statesBefore: Int32Array;
  readonly #lineagesBefore: Int32Array;
  /** 1 if the operation was a backtracking choice, 0 if it was linearized eagerly. */
  readonly #chosen: Uint8Array;

  constructor(history: KeyHistory) {
    const { operations, outputs, puts, appends } = history;
    const count = operations.length;
    this.#history = history;
    this.#states = new ValueStates(outputs, puts, appends);
    this.#inFlight = new Int32Array(Math.ceil(history.requiredBits / 32));
    this.#optionalUsed = new Int32Array(Math.ceil(history.optionalBits / 32));
    this.#cache = new ConfigCache(this.#inFlight.length, this.#optionalUsed.length);
    this.#byCall = new OpLists(count, 3);
    this.#byNeed = new OpLists(count, 1 + puts.length);
    this.#byLineage = new OpLists(count, 2 + puts.length);
    this.#unread = 1 + puts.length;
    this.#alike = new OpLists(count, puts.length + appends.length);
    this.#linearized = new Uint8Array(count);
    this.#order = new Int32Array(count);
    this.#positionsBefore = new Int32Array(count);
    this.#statesBefore = new Int32Array(count);
    this.#lineagesBefore = new Int32Array(count);
    this.#chosen = new Uint8Array(count);
    this.#fillLists();
  }

  run(permit: Permit): SearchResult {
    if (this.#history.facts.isImpossible) return null;
    this.#advance();
    let next = this.#enter();
    while (this.#position < this.#history.byReturn.length) {
      if (!permit(this.#cache.memoryBytes + this.#states.memoryBytes)) return "stopped";
      if (next >= 0) {
        this.#linearize(next, 1);
        this.#advance();
        next = this.#enter();
      } else {
        const undone = this.#undoChoice();
        if (undone < 0) return null;
        next = this.#choiceAfter(undone);
      }
    }
    return Array.from(this.#order.subarray(0, this.#depth), (op) => this.#history.operations[op]!);
  }

  #fillLists(): void {
    const { operations, ranks, byReturn, facts } = this.#history;
    for (const [op, { kind }] of operations.entries()) {
      if (kind === "get") {
        this.#byCall.push(getList, op);
        continue;
      }
      const isRequired = this.#isRequired(op);
      // No get could observe this write.
      if (!isRequired && facts.sightings[op] === unseen) continue;
      this.#byCall.push(isRequired ? requiredList : optionalList, op);
      if (kind === "put") this.#byNeed.push(1 + ranks[op]!, op);
      if (!isRequired) this.#alike.push(this.#classOf(op), op);
    }
    const gets = [...byReturn].filter((op) => operations[op]!.kind === "get");
    for (const op of gets) this.#byNeed.push(0, op);
    gets.sort((a, b) => this.#outputLength(a) - this.#outputLength(b));
    for (const op of gets) this.#byLineage.push(facts.lineages[op]!, op);
  }

  #isRequired(op: number): boolean {
    return this.#history.facts.returnTimes[op]! < Infinity;
  }

  /** Writes of the same kind and value form an equivalence class. */
  #classOf(op: number): number {
    const { operations, ranks, puts } = this.#history;
    return operations[op]!.kind === "put" ? ranks[op]! : puts.length + ranks[op]!;
  }

  #outputLength(get: number): number {
    return this.#history.outputs[this.#history.ranks[get]!]?.length ?? -1;
  }

  /** Returns the first choice in a newly reached configuration, or -1 if it is a dead end. */
  #enter(): number {
    if (this.#position === this.#history.byReturn.length || !this.#canGoOn()) return -1;
    if (!this.#cache.add(this.#position, this.#state, this.#inFlight, this.#optionalUsed))
      return -1;
    const due = this.#history.byReturn[this.#position]!;
    const isWrite = this.#history.operations[due]!.kind !== "get";
    if (isWrite && this.#isAllowed(due)) return due;
    return this.#requiredChoice(this.#byCall.first(requiredList));
  }

  #canGoOn(): boolean {
    const kin = this.#byLineage.first(this.#lineage);
    if (kin >= 0 && !this.#canBecome(this.#history.ranks[kin]!)) return false;
    const get = this.#byNeed.first(0);
    if (get < 0) return true;
    const output = this.#history.ranks[get]!;
    return this.#canBecome(output) || this.#canBePutFor(get, output);
  }

  /** Returns whether the current value can become `output` without a put. */
  #canBecome(output: number): boolean {
    if (output === noOutput) return this.#state === missing;
    return this.#states.isPrefixOf(this.#state, output);
  }

  #canBePutFor(get: number, output: number): boolean {
    if (output === noOutput) return false;
    const { calls, returns, facts } = this.#history;
    return facts.basesOf[output]!.some((base) => {
      const put = this.#byNeed.first(1 + base);
      return put >= 0 && calls[put]! < returns[get]!;
    });
  }

  /** Advances past the returns of linearized operations, and eagerly linearizes no-ops. */
  #advance(): void {
    const { byReturn, bits } = this.#history;
    while (this.#position < byReturn.length) {
      const isOver = this.#byLineage.first(this.#lineage) < 0;
      const areRestRead = this.#byLineage.first(this.#unread) < 0;
      if (isOver && areRestRead) this.#state = lost;
      this.#linearizeMatchingGets();
      if (isOver && this.#state === lost)
        this.#linearizeUnseen(areRestRead ? unseenByRead : unseen);
      const op = byReturn[this.#position]!;
      if (!this.#linearized[op]) return;
      flip(this.#inFlight, bits[op]!);
      this.#position++;
    }
  }

  #linearizeMatchingGets(): void {
    const limit = this.#callLimit();
    let get = this.#byCall.first(getList);
    while (get >= 0 && this.#history.calls[get]! < limit) {
      const next = this.#byCall.next(get);
      if (this.#matches(get)) this.#linearize(get, 0);
      get = next;
    }
  }

  #linearizeUnseen(least: number): void {
    const limit = this.#callLimit();
    let write = this.#byCall.first(requiredList);
    while (write >= 0 && this.#history.calls[write]! < limit) {
      const next = this.#byCall.next(write);
      if (this.#history.facts.sightings[write]! >= least) this.#linearize(write, 0);
      write = next;
    }
  }

  #matches(get: number): boolean {
    const output = this.#history.ranks[get]!;
    if (output === noOutput) return this.#state === missing;
    return this.#states.isOutput(this.#state, output);
  }

  /** Only operations called before this event may be linearized now. */
  #callLimit(): number {
    return this.#history.returns[this.#history.byReturn[this.#position]!]!;
  }

  // Choices are tried in this order: the write that returns next, other required writes, optional writes.
  #choiceAfter(op: number): number {
    if (!this.#isRequired(op)) return this.#optionalChoice(this.#byCall.next(op));
    const isDue = op === this.#history.byReturn[this.#position]!;
    return this.#requiredChoice(isDue ? this.#byCall.first(requiredList) : this.#byCall.next(op));
  }

  #requiredChoice(from: number): number {
    const due = this.#history.byReturn[this.#position]!;
    const limit = this.#callLimit();
    for (let op = from; op >= 0 && this.#history.calls[op]! < limit; op = this.#byCall.next(op)) {
      if (op !== due && this.#isAllowed(op) && this.#isFirstOfAlike(op, limit)) return op;
    }
    return this.#optionalChoice(this.#byCall.first(optionalList));
  }

  #optionalChoice(from: number): number {
    const limit = this.#callLimit();
    for (let op = from; op >= 0 && this.#history.calls[op]! < limit; op = this.#byCall.next(op)) {
      const isFirst = this.#alike.first(this.#classOf(op)) === op;
      if (!isFirst || !this.#isAllowed(op)) continue;
      if (this.#isFirstOfAlike(op, limit) && this.#isObservable(op)) return op;
    }
    return -1;
  }

  /**
   * Returns whether the value after `write` is a prefix of the output of a get that can precede all other remaining
   * gets. If not, no get sees the write before the next put, so a linearization remains one without it.
   */
  #isObservable(write: number): boolean {
    const { calls, returns, ranks } = this.#history;
    const due = this.#byNeed.first(0);
    const state = this.#stateAfter(write);
    let get = this.#byCall.first(getList);
    for (; get >= 0 && calls[get]! < returns[due]!; get = this.#byCall.next(get)) {
      if (this.#states.isPrefixOf(state, ranks[get]!)) return true;
    }
    return false;
  }

  #isAllowed(op: number): boolean {
    if (this.#history.operations[op]!.kind === "put")
      return this.#byLineage.first(this.#lineage) < 0;
    const link = this.#history.facts.links[op];
    if (!link) return true;
    return (
      this.#states.lengthOf(this.#state) === link.start &&
      this.#states.isPrefixOf(this.#state, link.output)
    );
  }

  /** False if an equal required write that returns before `op` could be linearized now. */
  #isFirstOfAlike(op: number, limit: number): boolean {
    const { calls, returns } = this.#history;
    const alike = this.#classOf(op);
    let other = this.#byCall.first(requiredList);
    for (; other >= 0 && calls[other]! < limit; other = this.#byCall.next(other)) {
      if (returns[other]! < returns[op]! && this.#classOf(other) === alike) return false;
    }
    return true;
  }

  #linearize(op: number, chosen: 0 | 1): void {
    this.#order[this.#depth] = op;
    this.#positionsBefore[this.#depth] = this.#position;
    this.#statesBefore[this.#depth] = this.#state;
    this.#lineagesBefore[this.#depth] = this.#lineage;
    this.#chosen[this.#depth] = chosen;
    this.#depth++;
    this.#linearized[op] = 1;
    this.#byCall.remove(op);
    this.#byNeed.remove(op);
    this.#byLineage.remove(op);
    this.#alike.remove(op);
    flip(this.#setOf(op), this.#history.bits[op]!);
    if (chosen) this.#apply(op);
  }

  #apply(write: number): void {
    const { operations, ranks } = this.#history;
    this.#state = this.#stateAfter(write);
    if (operations[write]!.kind === "put") this.#lineage = 1 + ranks[write]!;
  }

  #stateAfter(write: number): number {
    const rank = this.#history.ranks[write]!;
    return this.#history.operations[write]!.kind === "put"
      ? this.#states.afterPut(rank)
      : this.#states.afterAppend(this.#state, rank);
  }

  /** Backtracks to the latest choice and returns its operation, or -1 if there is none. */
  #undoChoice(): number {
    while (this.#depth > 0) {
      const op = this.#undo();
      if (this.#chosen[this.#depth]) return op;
    }
    return -1;
  }

  #undo(): number {
    const { byReturn, bits } = this.#history;
    const op = this.#order[--this.#depth]!;
    while (this.#position > this.#positionsBefore[this.#depth]!) {
      flip(this.#inFlight, bits[byReturn[--this.#position]!]!);
    }
    this.#state = this.#statesBefore[this.#depth]!;
    this.#lineage = this.#lineagesBefore[this.#depth]!;
    flip(this.#setOf(op), bits[op]!);
    this.#alike.restore(op);
    this.#byLineage.restore(op);
    this.#byNeed.restore(op);
    this.#byCall.restore(op);
    this.#linearized[op] = 0;
    return op;
  }

  #setOf(op: number): Int32Array {
    return this.#isRequired(op) ? this.#inFlight : this.#optionalUsed;
  }
}

function flip(set: Int32Array, bit: number): void {
  set[bit >>> 5] = set[bit >>> 5]! ^ (1 << (bit & 31));
}
