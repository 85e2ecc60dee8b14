import { Readable } from "node:stream";
import { setImmediate } from "node:timers/promises";
import { isPromise } from "node:util/types";
import type { MessagePort } from "node:worker_threads";
import type { ValueCodec } from "../../clerk/codecs.js";
import { decodeOpaqueHeader, encodeOpaqueHeader } from "../../cluster/opaqueState.js";
import { KiB, noBytes } from "../../lib/bytes.js";
import { crc32 } from "../../lib/crc32.js";
import { asError, formatValue } from "../../lib/errors.js";
import {
  Link,
  toPostable,
  type Batch,
  type CustomMachine,
  type MachineCalls,
  type NodeCalls,
} from "./machineLink.js";
import type { SnapshotData, StateMachine } from "./stateMachine.js";

/** Receives the outcomes of the calls that were made on this replica. */
export interface CallOutcomes {
  resolve(callId: number, result: unknown): void;
  reject(callId: number, error: unknown): void;
  fail(callId: number, code: "RESULT_LOST" | "INVALID_ARGUMENT", text: string): void;
}

const chunkBytes = 256 * KiB;
/** A backlog of commands is applied in slices of this length, so that the application stays responsive. */
const maxSliceMs = 10;

/** Runs a state machine in the application's thread, one step at a time, as the node directs. */
export class MachineRunner<Command> implements MachineCalls {
  readonly link: Link<NodeCalls>;
  readonly #machine: StateMachine<Command>;
  readonly #codec: ValueCodec<Command>;
  readonly #outcomes: CallOutcomes;
  readonly #progress: Float64Array;
  readonly #onFailure: (error: Error) => void;
  #header: { readonly name: string; applied: number; failed: number };
  #last: Promise<unknown> = Promise.resolve();
  /** The next step waits for the callers of barriers to read the state, because it may leave it inconsistent for a while. */
  #callersResumed: Promise<null> | null = null;

  constructor(
    port: MessagePort,
    { name, progress }: CustomMachine,
    machine: StateMachine<Command>,
    codec: ValueCodec<Command>,
    outcomes: CallOutcomes,
    onFailure: (error: Error) => void,
  ) {
    this.link = new Link(port, () => this);
    this.#machine = machine;
    this.#progress = progress;
    this.#codec = codec;
    this.#outcomes = outcomes;
    this.#onFailure = onFailure;
    this.#header = { name, applied: 0, failed: 0 };
  }

  /** Resolves when the steps that have been requested so far are done. */
  whenIdle(): Promise<unknown> {
    return this.#last;
  }

  apply({ bytes, lengths, indexes, callIds }: Batch): Promise<void> {
    return this.#enqueue("apply", async () => {
      let offset = 0;
      let yieldAtMs = performance.now() + maxSliceMs;
      for (const [at, length] of lengths.entries()) {
        if (performance.now() > yieldAtMs) {
          await setImmediate();
          yieldAtMs = performance.now() + maxSliceMs;
        }
        if (this.link.isClosed) return;
        // Copy the command, so that a state machine that retains it does not retain the batch.
        const encoded = Buffer.from(bytes.subarray(offset, (offset += length)));
        this.#header.applied++;
        try {
          const result = this.#machine.apply(this.#codec.decode(encoded), indexes[at]!);
          this.#outcomes.resolve(callIds[at]!, isThenable(result) ? await result : result);
        } catch (error) {
          this.#header.failed++;
          this.#outcomes.reject(callIds[at]!, error);
        }
        this.#progress[0] = indexes[at]!;
      }
    });
  }

  hash(): Promise<number> {
    return this.#enqueue("hash", async () => {
      const hash = this.#machine.hash === undefined ? "" : await this.#machine.hash();
      const own = toBytes(typeof hash === "number" ? String(hash) : hash);
      return crc32(own, 0, own.length, crc32(encodeOpaqueHeader(this.#header))) || 1;
    });
  }

  snapshot(id: number): Promise<void> {
    return this.#enqueue("snapshot", async () => {
      const header = encodeOpaqueHeader(this.#header);
      for await (const chunk of toChunks(header, await this.#machine.snapshot()))
        if (!(await this.link.call("writeChunk", id, toPostable(chunk)))) return;
    });
  }

  restore(): Promise<void> {
    return this.#enqueue("restore", async () => {
      const read = (): Promise<Uint8Array | null> => this.link.call("readChunk");
      const first = (await read()) ?? noBytes;
      const header = decodeOpaqueHeader(first);
      if (header === null) throw new Error("the snapshot is truncated");
      const rest = first.subarray(header.bytes);
      const chunks = async function* (): AsyncGenerator<Uint8Array> {
        for (let chunk: Uint8Array | null = rest; chunk !== null; chunk = await read())
          yield Buffer.from(chunk.buffer, chunk.byteOffset, chunk.length);
      };
      // The stream fails if the replica stops, which must not crash an application that only pipes it.
      const data = Readable.from(chunks(), { objectMode: false }).on("error", () => {});
      try {
        await this.#machine.restore(data);
        if (!data.readableEnded && !(await isAtEnd(data)))
          throw new Error("it returned before it had read all data (missing await?)");
      } finally {
        data.destroy();
      }
      this.#header = header;
    });
  }

  settle(callId: number, failure: "RESULT_LOST" | "INVALID_ARGUMENT" | null, text: string): void {
    this.#last = this.#last.then(() => {
      if (failure === null) this.#outcomes.resolve(callId, undefined);
      else this.#outcomes.fail(callId, failure, text);
      this.#callersResumed ??= setImmediate().then(() => (this.#callersResumed = null));
    });
  }

  #enqueue<T>(method: string, step: () => Promise<T>): Promise<T> {
    const result = this.#last.then(async () => {
      if (this.#callersResumed !== null) await this.#callersResumed;
      if (this.link.isClosed) throw new Error("the replica has stopped");
      return step();
    });
    this.#last = result.catch((cause: unknown) => {
      if (this.link.isClosed) return;
      const message = `the state machine's ${method} failed: ${asError(cause).message}`;
      this.#onFailure(new Error(message, { cause }));
    });
    return result;
  }
}

function isThenable(value: unknown): boolean {
  return isPromise(value) || typeof (value as { then?: unknown } | null)?.then === "function";
}

async function isAtEnd(data: Readable): Promise<boolean> {
  // A reader that stops early, such as `break` in a loop, destroys the stream on purpose.
  if (data.destroyed) return true;
  if (data.listenerCount("data") + data.listenerCount("readable") > 0) return false;
  return (await data[Symbol.asyncIterator]().next()).done === true;
}

export function toBytes(chunk: unknown): Uint8Array {
  if (typeof chunk === "string") return Buffer.from(chunk);
  if (ArrayBuffer.isView(chunk))
    return new Uint8Array(chunk.buffer, chunk.byteOffset, chunk.byteLength);
  throw new TypeError(`expected a string or a Uint8Array, not ${formatValue(chunk)}`);
}

/** Regroups the data into chunks of `chunkBytes`. A chunk is valid until the next one is requested. */
async function* toChunks(header: Uint8Array, data: SnapshotData): AsyncGenerator<Uint8Array> {
  const isStream =
    typeof data === "object" &&
    data !== null &&
    !ArrayBuffer.isView(data) &&
    (Symbol.iterator in data || Symbol.asyncIterator in data);
  const chunk = new Uint8Array(chunkBytes);
  chunk.set(header);
  let used = header.length;
  for await (const part of isStream ? data : [data]) {
    for (let bytes = toBytes(part); bytes.length > 0;) {
      const count = Math.min(bytes.length, chunkBytes - used);
      chunk.set(bytes.subarray(0, count), used);
      bytes = bytes.subarray(count);
      if ((used += count) < chunkBytes) continue;
      yield chunk;
      used = 0;
    }
  }
  if (used > 0) yield chunk.subarray(0, used);
}
