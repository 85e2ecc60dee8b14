import { bytesPerKey, keysPerStep } from "../../lib/scheduler.js";
import { Outcome } from "../../proto/keyValue.js";
import type { CostLimits } from "./log/entries.js";

/** Ends an evaluation with an outcome other than `ok` or `comparedFalse`. */
export class TxnFailure extends Error {
  override readonly name = "TxnFailure";
  readonly outcome: Outcome;

  private constructor(outcome: Outcome) {
    super(`the transaction failed with outcome ${outcome}`);
    this.outcome = outcome;
  }

  /** Preallocated, because capturing a stack trace costs more than most transactions. */
  static readonly #byOutcome = Object.values(Outcome).map((outcome) => new TxnFailure(outcome));

  static of(outcome: Outcome): TxnFailure {
    return TxnFailure.#byOutcome[outcome]!;
  }
}

/** The cost of a request so far. It counts work rather than time, so it is the same on all replicas. */
export class Cost {
  keys = 0;
  bytes = 0;
  readonly #limits: CostLimits;
  /** Work since the last step ended, in keys. */
  #work = 0;

  constructor(limits: CostLimits) {
    this.#limits = limits;
  }

  /** @param work the time that visiting the keys took, in units of reading one key. @throws TxnFailure */
  addKeys(count: number, work = count): void {
    this.keys += count;
    this.#work += work;
    if (this.keys > this.#limits.maxKeys) throw TxnFailure.of(Outcome.tooManyKeys);
  }

  /** @throws TxnFailure */
  addBytes(count: number): void {
    this.bytes += count;
    this.#work += count / bytesPerKey;
    if (this.bytes > this.#limits.maxBytes) throw TxnFailure.of(Outcome.resultTooLarge);
  }

  /** Returns true, and starts the next step, if the job should yield. */
  endsStep(): boolean {
    if (this.#work < keysPerStep) return false;
    this.#work = 0;
    return true;
  }
}
