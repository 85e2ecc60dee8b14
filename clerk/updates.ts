import { toLatin1, noBytes } from "../lib/bytes.js";
import type { CallOptions } from "./calls/call.js";
import type { Calls } from "./calls/calls.js";
import { bytes } from "./codecs.js";
import { ClerkError, type ClerkErrorCode } from "./clerkError.js";
import { Transaction } from "./transaction.js";
import { View, type KeyValue } from "./view.js";
import { delay } from "../lib/environment.js";

/** Computes the new value from the current one. Returning undefined leaves the key unchanged. */
type UpdateFunction = (value: Uint8Array | undefined) => Uint8Array | undefined;

interface Update {
  readonly change: UpdateFunction;
  readonly resolve: () => void;
  readonly reject: (error: unknown) => void;
}

/** Last observed state of a key. For a missing key, `revision` is null and `value` is undefined. */
interface KeyState {
  readonly revision: number | null;
  readonly value: Uint8Array | undefined;
}

/** Errors that depend on the value being written. */
const valueErrors: ReadonlySet<ClerkErrorCode> = new Set([
  "INVALID_ARGUMENT",
  "TOO_LARGE",
  "VALUE_TOO_LARGE",
  "STORE_FULL",
]);

/**
 * Implements read-modify-write updates. Updates of the same key are batched: those that arrive while a transaction is
 * in flight are applied together in the next one.
 */
export class Updates {
  readonly #calls: Calls;
  readonly #view = new View(noBytes, bytes);
  /** Queued updates for each key that has a transaction in flight. */
  readonly #waiting = new Map<string, Update[]>();

  constructor(calls: Calls) {
    this.#calls = calls;
  }

  /** Updates with options are not batched, because each has its own deadline and signal. */
  update(key: Uint8Array, change: UpdateFunction, options: CallOptions | undefined): Promise<void> {
    return new Promise((resolve, reject) => {
      const update = { change, resolve, reject };
      if (options === undefined) this.#join(key, update);
      else void this.#applyBatch(key, [update], null, options);
    });
  }

  #join(key: Uint8Array, update: Update): void {
    const name = toLatin1(key);
    const waiting = this.#waiting.get(name);
    if (waiting === undefined) {
      this.#waiting.set(name, [update]);
      void this.#drain(Uint8Array.from(key), name);
    } else if (waiting.length < this.#calls.options.maxQueuedCalls) waiting.push(update);
    else throw new ClerkError("OVERLOADED", "too many queued updates for this key");
  }

  async #drain(key: Uint8Array, name: string): Promise<void> {
    for (let seen: KeyState | null = null; ;) {
      // Yield to the event loop, so that follow-up updates issued by the application join the next batch.
      await delay(this.#calls.environment, 0);
      const updates = this.#waiting.get(name)!;
      if (updates.length === 0) break;
      this.#waiting.set(name, []);
      seen = await this.#applyBatch(key, updates, seen, {});
    }
    this.#waiting.delete(name);
  }

  /** Applies a batch and returns the key's resulting state, or null if it is unknown. Never rejects. */
  async #applyBatch(
    key: Uint8Array,
    updates: readonly Update[],
    before: KeyState | null,
    options: CallOptions,
  ): Promise<KeyState | null> {
    try {
      const sharing = this.#calls.withSharedDeadline(options);
      let seen =
        before ?? toKeyState((await this.#transaction().read(key).commit(sharing)).reads[0]);
      for (;;) {
        const { value, errors } = applyChanges(seen.value, updates);
        const transaction = this.#transaction().check(key, seen.revision);
        if (value !== seen.value) transaction.put(key, value!, { keepTtl: true });
        const { ok, revision, reads } = await transaction
          .otherwise((steps) => steps.read(key))
          .commit(sharing);
        if (ok) {
          // Copy the value, because the application may reuse its buffer once the update has settled.
          if (value !== seen.value) seen = { revision, value: Uint8Array.from(value!) };
          for (const update of updates) {
            if (errors.has(update)) update.reject(errors.get(update));
            else update.resolve();
          }
          return seen;
        }
        seen = toKeyState(reads[0]);
      }
    } catch (error) {
      if (isAboutValue(error)) {
        if (updates.length > 1) return this.#bisectBatch(key, updates, options);
        // Retry with a fresh read, because the rejected value may have been computed from stale state.
        if (before !== null) return this.#applyBatch(key, updates, null, options);
      }
      for (const { reject } of updates) reject(error);
      return null;
    }
  }

  /** Bisects the batch, so that one rejected value does not fail the other updates. */
  async #bisectBatch(
    key: Uint8Array,
    updates: readonly Update[],
    options: CallOptions,
  ): Promise<KeyState | null> {
    const half = updates.length >> 1;
    const seen = await this.#applyBatch(key, updates.slice(0, half), null, options);
    return this.#applyBatch(key, updates.slice(half), seen, options);
  }

  #transaction(): Transaction<string | Uint8Array, Buffer> {
    return new Transaction(this.#calls, this.#view);
  }
}

/** Returns whether a transaction was rejected only because of the value that it wrote. */
function isAboutValue(error: unknown): boolean {
  return error instanceof ClerkError && !error.mayHaveHappened && valueErrors.has(error.code);
}

function toKeyState(entry: KeyValue<Buffer> | undefined): KeyState {
  return { revision: entry?.revision ?? null, value: entry?.value };
}

/** Applies the changes in order. All results, errors included, are speculative until the revision check has passed. */
function applyChanges(
  present: Uint8Array | undefined,
  updates: readonly Update[],
): { value: Uint8Array | undefined; errors: ReadonlyMap<Update, unknown> } {
  let value = present;
  const errors = new Map<Update, unknown>();
  for (const update of updates) {
    try {
      value = update.change(value) ?? value;
    } catch (error) {
      errors.set(update, error);
    }
  }
  return { value, errors };
}
