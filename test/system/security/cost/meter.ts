import { setTimeout as sleep } from "node:timers/promises";
import { getHeapStatistics } from "node:v8";
import { onTestFinished } from "vitest";
import { ByteHash } from "../../../../kvserver/mvcc/byteHash.js";
import { SkipListKeys } from "../../../../kvserver/mvcc/skipListKeys.js";
import { Versions } from "../../../../kvserver/mvcc/versions.js";
import { LeaseTable } from "../../../../kvserver/state/leases.js";
import * as bytes from "../../../../lib/bytes.js";
import { realEnvironment } from "../../../../lib/environment.js";
import { bytesPerKey } from "../../../../lib/scheduler.js";
import { bufferBytesInUse } from "../../../support/memory.js";

/** Replaces a function's result with that of `observe` until the end of the test. Unlike a spy, it records nothing. */
export function intercept<Owner extends object, Name extends keyof Owner>(
  owner: Owner,
  name: Name,
  observe: Owner[Name] extends (...args: infer Args) => infer Result
    ? (result: Result, args: Args, self: Owner) => Result | void
    : never,
): void {
  const original = owner[name] as (...args: unknown[]) => unknown;
  const set = (value: unknown): void =>
    void Object.defineProperty(owner, name, { value, configurable: true, writable: true });
  set(function (this: Owner, ...args: unknown[]) {
    const result = original.apply(this, args);
    return observe(result, args, this) ?? result;
  });
  onTestFinished(() => set(original));
}

/** Advances the node's clock, so that the scheduler ends a tick after 1,000 units on a machine of any speed. */
const msPerUnit = 0.01;

/** Counts the process's work, in units of visiting one key, and tracks the memory of its buffers. */
export class Meter {
  #work = 0;
  #startWork = 0;
  #tickStartWork = 0;
  #maxTickWork = 0;
  #startBytes = 0;
  #maxBytes = 0;

  /** @param allowedBytes growth of buffer memory above which garbage is collected, to measure what is live. */
  constructor(allowedBytes: number) {
    const add = (units: number, size = 0): void => void (this.#work += units + size / bytesPerKey);
    const compare = (_: unknown, [a, b]: [Uint8Array, Uint8Array]): void =>
      add(1 / 16, Math.min(a.length, b.length) / 16);
    intercept(Versions.prototype, "read", ({ key }) => add(1, key.length));
    intercept(Versions.prototype, "key", () => add(1 / 4));
    intercept(Versions.prototype, "older", () => add(1 / 4));
    intercept(SkipListKeys.prototype, "lowerBound", (_, [key]) => add(1, key.length));
    intercept(ByteHash.prototype, "hash", (_, [key]) => add(1, key.length));
    intercept(LeaseTable.prototype, "getId", () => add(1 / 4));
    intercept(bytes, "compareBytes", () => add(1 / 16));
    intercept(Buffer, "compare", compare);
    intercept(Buffer, "concat", ({ length }) => add(0, length / 8));
    intercept(Uint8Array.prototype, "set", (_, [{ length }]) => add(0, length / 8));
    intercept(realEnvironment, "now", (ms) => ms + this.#work * msPerUnit);
    const endTick = (): void => {
      this.#maxTickWork = Math.max(this.#maxTickWork, this.#work - this.#tickStartWork);
      this.#tickStartWork = this.#work;
      if (this.#maxBytes <= allowedBytes && getBufferBytes() - this.#startBytes > allowedBytes)
        this.#maxBytes = bufferBytesInUse() - this.#startBytes;
      // An unreferenced immediate runs in every iteration, but does not prevent the loop from sleeping.
      immediate = setImmediate(endTick).unref();
    };
    let immediate = setImmediate(endTick);
    onTestFinished(() => clearImmediate(immediate));
  }

  /** Makes the memory that is in use now the baseline. */
  resetMemory(): void {
    this.#startBytes = bufferBytesInUse();
  }

  /** Resolves once no more work is being done. */
  async whenIdle(): Promise<void> {
    for (let before = -Infinity; this.#work - before > 10; await sleep(20)) before = this.#work;
  }

  /** Returns the cost since the last call. */
  take(): { work: number; tickWork: number; bytes: number } {
    const tickWork = Math.round(Math.max(this.#maxTickWork, this.#work - this.#tickStartWork));
    const cost = {
      work: Math.round(this.#work - this.#startWork),
      tickWork,
      bytes: this.#maxBytes,
    };
    this.#startWork = this.#tickStartWork = this.#work;
    this.#maxTickWork = this.#maxBytes = 0;
    return cost;
  }
}

function getBufferBytes(): number {
  return getHeapStatistics().external_memory;
}
