/**
 * Permanently stops a persister after its first failed write or fsync. The on-disk state is unknown from then on, and
 * the kernel may report the error only once, so a retry could acknowledge data that was lost.
 */

import { StorageError, systemError } from "../../lib/files/storageError.js";

export class FailureLatch {
  onFailure: (error: Error) => void = () => {};
  #failure: StorageError | null = null;
  readonly #listeners = new Set<(error: StorageError) => void>();

  get failed(): boolean {
    return this.#failure !== null;
  }

  /** Stops the persister and returns the first failure. Later failures are not reported to the owner. */
  fail(cause: unknown, file: string): StorageError {
    if (this.#failure !== null) return this.#failure;
    this.#failure = systemError(cause, "storage", file);
    for (const listener of this.#listeners) listener(this.#failure);
    this.onFailure(this.#failure);
    return this.#failure;
  }

  /** Calls `listener` on the first failure. Returns a function that unsubscribes it. */
  whenFailed(listener: (error: StorageError) => void): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  /** Causes all later calls to fail, without notifying the owner. */
  close(): void {
    this.#failure ??= closedError();
  }

  /** @throws StorageError the failure that stopped the persister. */
  check(): void {
    if (this.#failure !== null) throw this.#failure;
  }

  /** Runs a write or fsync operation, and stops the persister if it fails. */
  async guard<T>(file: string, operation: () => Promise<T>): Promise<T> {
    this.check();
    try {
      return await operation();
    } catch (error) {
      throw this.fail(error, file);
    }
  }
}

export function closedError(): StorageError {
  return new StorageError("CLOSED", "cannot be used after close()");
}
