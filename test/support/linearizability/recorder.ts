/** Records the operations of clients while they run. */

import { recorderDefaults } from "./limits.js";
import {
  HistoryError,
  type GetOperation,
  type Operation,
  type WriteOperation,
} from "./operation.js";

/** The fields of an operation that are known at call time. */
export type OperationCall =
  | Pick<WriteOperation, "client" | "kind" | "key" | "value">
  | Pick<GetOperation, "client" | "kind" | "key">;

/** Call exactly one of these methods, once. @throws HistoryError with ENDED. */
export interface OperationHandle {
  /** @param output the result of a get, or `undefined` for a missing key. It is copied. */
  ok(output?: Uint8Array): void;
  /** The operation did not happen and never will. */
  failed(): void;
  /** The operation may have happened, or may still happen. */
  unknown(): void;
}

export interface RecorderOptions {
  /** A monotonic clock. The default is shared by all processes on the machine. */
  readonly now?: () => number;
  readonly maxOperations?: number;
}

interface Recorded {
  readonly call: OperationCall;
  readonly callTime: number;
  end: Pick<Operation, "outcome" | "returnTime"> | null;
  output: Uint8Array | undefined;
}

/**
 * A strictly increasing clock. It preserves the order of calls and returns within a process even when the underlying
 * clock does not advance, as in a simulation.
 */
export class OrderedClock {
  readonly #now: () => number;
  #lastTime = -Infinity;

  /** @param now a monotonic clock. */
  constructor(now: () => number) {
    this.#now = now;
  }

  time(): number {
    this.#lastTime = Math.max(this.#now(), nextAfter(this.#lastTime));
    return this.#lastTime;
  }
}

export class HistoryRecorder {
  readonly #clock: OrderedClock;
  readonly #maxOperations: number;
  readonly #recorded: Recorded[] = [];

  constructor({ now = machineMicros, maxOperations }: RecorderOptions = {}) {
    this.#clock = new OrderedClock(now);
    this.#maxOperations = maxOperations ?? recorderDefaults.maxOperations;
  }

  /**
   * Call this before the request is sent. Key and value are copied.
   * @throws HistoryError with FULL.
   */
  begin(call: OperationCall): OperationHandle {
    if (this.#recorded.length >= this.#maxOperations) {
      throw new HistoryError("FULL", `${this.#maxOperations} operations`);
    }
    const own = copyCall(call);
    const operation: Recorded = {
      call: own,
      callTime: this.#clock.time(),
      end: null,
      output: undefined,
    };
    this.#recorded.push(operation);
    return {
      ok: (output) => {
        this.#end(operation, "ok");
        operation.output = output && Uint8Array.from(output);
      },
      failed: () => this.#end(operation, "failed"),
      unknown: () => this.#end(operation, "unknown"),
    };
  }

  /** Returns all operations by call time. Pending operations have an unknown outcome. */
  operations(): Operation[] {
    return this.#recorded.map(({ call, callTime, end, output }) => {
      const times = { callTime, ...(end ?? { outcome: "unknown" as const, returnTime: Infinity }) };
      return call.kind === "get" ? { ...call, ...times, output } : { ...call, ...times };
    });
  }

  #end(operation: Recorded, outcome: Operation["outcome"]): void {
    const { call, end } = operation;
    if (end) throw new HistoryError("ENDED", `${call.kind} by ${call.client}, ${end.outcome}`);
    const returnTime = outcome === "unknown" ? Infinity : this.#clock.time();
    operation.end = { outcome, returnTime };
  }
}

/** Reads the monotonic clock in microseconds. On Linux it is shared by all processes. */
export function machineMicros(): number {
  return Number(process.hrtime.bigint()) / 1000;
}

function copyCall(call: OperationCall): OperationCall {
  const key = Uint8Array.from(call.key);
  if (call.kind === "get") return { client: call.client, kind: call.kind, key };
  return { client: call.client, kind: call.kind, key, value: Uint8Array.from(call.value) };
}

const float = new Float64Array(1);
const bits = new BigInt64Array(float.buffer);

/** Returns the smallest double greater than `time`. */
function nextAfter(time: number): number {
  if (time === -Infinity) return time;
  if (time === 0) return Number.MIN_VALUE;
  float[0] = time;
  bits[0] = bits[0]! + (time > 0 ? 1n : -1n);
  return float[0];
}
