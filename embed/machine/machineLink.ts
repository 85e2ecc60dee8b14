/** The calls between the thread that runs the node and the thread that owns the state machine. */
import type { MessagePort } from "node:worker_threads";
import { getErrorMessage } from "../../lib/errors.js";

/** How the node's thread reaches the application's state machine. */
export interface CustomMachine {
  readonly name: string;
  /** See `RawStateMachine.hashVersion`. */
  readonly hashVersion: number;
  readonly port: MessagePort;
  /** The index of the last command that `apply` has finished, in shared memory so that a blocked thread can't hide it. */
  readonly progress: Float64Array;
}

/** Committed commands, in log order. */
export interface Batch {
  /** The concatenated commands. */
  readonly bytes: Uint8Array;
  readonly lengths: readonly number[];
  readonly indexes: readonly number[];
  /** For each command, the call that proposed it on this replica, or 0. */
  readonly callIds: readonly number[];
}

/** Served by the state machine's thread, strictly in order. */
export interface MachineCalls {
  apply(batch: Batch): Promise<void>;
  hash(): Promise<number>;
  /** Passes the state to `writeChunk`. */
  snapshot(id: number): Promise<void>;
  /** Gets the state from `readChunk`. */
  restore(): Promise<void>;
  /** Completes a read, or fails a proposal whose result will not arrive with `apply`. */
  settle(callId: number, failure: "RESULT_LOST" | "INVALID_ARGUMENT" | null, text: string): void;
}

/** Served by the node's thread. */
export interface NodeCalls {
  propose(callId: number, command: Uint8Array): void;
  /** Calls `settle` after all commands that were committed by now have been sent. */
  read(callId: number): void;
  cancel(callId: number): void;
  /** Resolves after the commands that the node knew to be committed at startup have been sent. */
  whenLoaded(): Promise<void>;
  /** Resolves to false if the snapshot is no longer wanted. */
  writeChunk(id: number, chunk: Uint8Array): Promise<boolean>;
  /** Resolves to null at the end of the snapshot. */
  readChunk(): Promise<Uint8Array | null>;
}

type Methods<T> = { readonly [Name in keyof T]: (...args: never[]) => unknown };
type Message =
  | { readonly id: number; readonly method: string; readonly args: unknown[] }
  | { readonly id: number; readonly value: unknown }
  | { readonly id: number; readonly error: string };

/** Calls the methods of an object at the other end of a port, and serves those of a local one. */
export class Link<Remote extends Methods<Remote>> {
  readonly #port: MessagePort;
  readonly #getLocal: () => object;
  readonly #pending = new Map<
    number,
    { resolve(value: never): void; reject(error: Error): void }
  >();
  #lastId = 0;
  #isClosed = false;

  constructor(port: MessagePort, getLocal: () => object) {
    this.#port = port;
    this.#getLocal = getLocal;
    port.on("message", (message: Message) => this.#receive(message));
    port.on("close", () => this.close());
    // The node keeps the process alive.
    port.unref();
  }

  get isClosed(): boolean {
    return this.#isClosed;
  }

  /** Rejects if the method fails or the link closes. */
  call<Name extends keyof Remote>(
    method: Name,
    ...args: Parameters<Remote[Name]>
  ): Promise<Awaited<ReturnType<Remote[Name]>>> {
    if (this.#isClosed) return Promise.reject(createClosedError());
    const id = ++this.#lastId;
    this.#port.postMessage({ id, method, args });
    return new Promise((resolve, reject) => this.#pending.set(id, { resolve, reject }));
  }

  /** Calls a method that cannot fail, without waiting for it. */
  notify<Name extends keyof Remote>(method: Name, ...args: Parameters<Remote[Name]>): void {
    this.#port.postMessage({ id: 0, method, args });
  }

  close(): void {
    this.#isClosed = true;
    this.#port.close();
    for (const call of this.#pending.values()) call.reject(createClosedError());
    this.#pending.clear();
  }

  #receive(message: Message): void {
    const { id } = message;
    if (this.#isClosed) return;
    if ("method" in message) {
      const local = this.#getLocal();
      const method = Reflect.get(local, message.method) as (...args: unknown[]) => unknown;
      const result = method.apply(local, message.args);
      if (id > 0)
        Promise.resolve(result).then(
          (value) => this.#port.postMessage({ id, value }),
          (error: unknown) => this.#port.postMessage({ id, error: getErrorMessage(error) }),
        );
      return;
    }
    const pending = this.#pending.get(id)!;
    this.#pending.delete(id);
    if ("error" in message) pending.reject(new Error(message.error));
    else pending.resolve(message.value as never);
  }
}

function createClosedError(): Error {
  return new Error("the replica has stopped");
}

/** Returns bytes that can be posted. Posting a view would copy its whole buffer. */
export function toPostable(bytes: Uint8Array): Uint8Array {
  return bytes.byteLength === bytes.buffer.byteLength ? bytes : new Uint8Array(bytes);
}
