import { MessageChannel } from "node:worker_threads";
import { json, type ValueCodec } from "../../clerk/codecs.js";
import { listenToAbort, stopListeningToAbort } from "../../lib/abortListeners.js";
import { formatBytes, MiB } from "../../lib/bytes.js";
import { crc32 } from "../../lib/crc32.js";
import { formatValue, getErrorMessage } from "../../lib/errors.js";
import { checkOptionNames, type OptionNames } from "../../lib/optionNames.js";
import { toPostable, type CustomMachine } from "./machineLink.js";
import { MachineRunner, toBytes } from "./machineRunner.js";
import { ClerkError, type ClerkErrorCode } from "../../clerk/clerkError.js";
import type { StateMachine } from "./stateMachine.js";

/** The deadline and cancellation of `propose` or `readBarrier`. */
export interface ReplicaCallOptions {
  /** Deadline in ms, including elections and retries. Above 0; `Infinity` disables it. Default: 30,000. */
  readonly timeoutMs?: number | undefined;
  /** Aborting it fails the call with CANCELLED. A command may still be applied: see `ClerkError.mayHaveHappened`. */
  readonly signal?: AbortSignal | undefined;
}

/** The calls to a replicated state machine. They work on any replica, whether or not it is the leader. */
export interface ReplicaCalls<Command, Result> {
  /**
   * Replicates a command, and resolves to what this replica's `apply` returned for it. The command is then durable on a
   * majority. It is retried across leader changes, and applied exactly once. Concurrent commands are unordered.
   * @param command at most 4 MiB when encoded. `apply` receives a decoded copy.
   * @throws the error that `apply` threw, or a `ClerkError`: see its `mayHaveHappened`.
   */
  propose(command: Command, options?: ReplicaCallOptions): Promise<Result>;

  /**
   * Resolves once the local state includes every command whose `propose` had resolved, on any replica, before this call.
   * Reading the state right then, before any other `await`, is linearizable. Writes nothing to the log (Raft dissertation §6.4).
   * @throws ClerkError
   */
  readBarrier(options?: ReplicaCallOptions): Promise<void>;
}

interface Call {
  /** The size of the command, or null for a read. */
  readonly bytes: number | null;
  readonly signal: AbortSignal | undefined;
  readonly timer: NodeJS.Timeout | undefined;
  resolve(result: unknown): void;
  reject(error: unknown): void;
  onAbort(): void;
}

const optionNames: OptionNames<ReplicaCallOptions> = { timeoutMs: true, signal: true };
const defaultTimeoutMs = 30_000;
const maxTimerMs = 2 ** 31 - 1;
const maxCommandBytes = 4 * MiB;
const maxPendingCalls = 65_536;
const maxPendingBytes = 256 * MiB;

/** The application's end of a replicated state machine. Pass `custom` to the node that is to replicate it. */
export class ReplicatedMachine<Command, Result> implements ReplicaCalls<Command, Result> {
  readonly stateMachine: StateMachine<Command, Result>;
  readonly custom: CustomMachine;
  readonly #codec: ValueCodec<Command>;
  readonly #runner: MachineRunner<Command>;
  readonly #calls = new Map<number, Call>();
  #lastId = 0;
  #pendingBytes = 0;
  #closed: { readonly cause: Error | undefined } | null = null;

  /**
   * @param onFailure called if a method other than `apply` throws. The node must then be stopped.
   * @throws TypeError if the state machine or the codec is malformed.
   */
  constructor(
    machine: StateMachine<Command, Result>,
    codec: ValueCodec<Command> = json(),
    onFailure: (error: Error) => void,
  ) {
    checkMethods("stateMachine", machine, ["apply", "snapshot", "restore"]);
    checkMethods("codec", codec, ["encode", "decode"]);
    const { name = "default", version = "" } = machine;
    if (typeof name !== "string" || !/^[\w.-]{1,64}$/.test(name))
      throw new TypeError(`stateMachine.name must be 1 to 64 letters, digits or any of "._-"`);
    const { port1, port2 } = new MessageChannel();
    const hashVersion = crc32(Buffer.from(`${typeof machine.hash} ${version}`));
    const progress = new Float64Array(new SharedArrayBuffer(8));
    this.custom = { name, hashVersion, port: port2, progress };
    this.stateMachine = machine;
    this.#codec = codec;
    const outcomes = {
      resolve: (id: number, result: unknown) => this.#take(id)?.resolve(result),
      reject: (id: number, error: unknown) => this.#take(id)?.reject(error),
      fail: (id: number, code: ClerkErrorCode, text: string) => this.#fail(id, code, text),
    };
    this.#runner = new MachineRunner(port1, this.custom, machine, codec, outcomes, (error) => {
      this.close(error);
      onFailure(error);
    });
  }

  /** Resolves once the state on this node's disk has been loaded. Rejects with the reason if the replica stops first. */
  async whenLoaded(): Promise<void> {
    await this.#runner.link.call("whenLoaded").catch((error: unknown) => {
      throw this.#closed?.cause ?? error;
    });
    await this.#runner.whenIdle();
    if (this.#closed?.cause !== undefined) throw this.#closed.cause;
  }

  async propose(command: Command, options?: ReplicaCallOptions): Promise<Result> {
    return this.#call("propose", this.#encode(command), options) as Promise<Result>;
  }

  async readBarrier(options?: ReplicaCallOptions): Promise<void> {
    await this.#call("readBarrier", null, options);
  }

  /** Rejects the pending calls. The state machine receives no further calls. */
  close(cause?: Error): void {
    this.#closed = { cause: this.#closed?.cause ?? cause };
    this.#runner.link.close();
    for (const id of this.#calls.keys()) this.#fail(id, "CLOSED", this.#closedText, cause);
  }

  get #closedText(): string {
    const cause = this.#closed?.cause;
    return cause === undefined ? "the replica is closed" : `the replica failed: ${cause.message}`;
  }

  #encode(command: Command): Uint8Array {
    let bytes: Uint8Array;
    try {
      bytes = toBytes(this.#codec.encode(command));
    } catch (cause) {
      throw invalidArgument(`cannot encode the command: ${getErrorMessage(cause)}`, cause);
    }
    if (bytes.length <= maxCommandBytes) return bytes;
    const limit = formatBytes(maxCommandBytes);
    throw invalidArgument(`command too large (${bytes.length} bytes, max ${limit}): split it`);
  }

  #call(
    method: string,
    command: Uint8Array | null,
    options?: ReplicaCallOptions,
  ): Promise<unknown> {
    checkOptionNames(method, options, optionNames, invalidArgument);
    const { timeoutMs = defaultTimeoutMs, signal } = options ?? {};
    const bytes = command?.length ?? null;
    if (typeof timeoutMs !== "number" || !(timeoutMs > 0))
      throw invalidArgument(`timeoutMs must be greater than 0, not ${formatValue(timeoutMs)}`);
    if (this.#closed !== null) throw new ClerkError("CLOSED", this.#closedText, this.#closed);
    if (signal?.aborted === true)
      throw new ClerkError("CANCELLED", `${method} was aborted`, { cause: signal.reason });
    if (this.#calls.size >= maxPendingCalls || this.#pendingBytes > maxPendingBytes)
      throw new ClerkError("OVERLOADED", "too many pending calls: wait for earlier ones");
    const id = ++this.#lastId;
    const expire = (): void => {
      const why = "no leader or quorum is reachable, or the state machine is behind";
      this.#fail(id, "TIMEOUT", `${method} timed out after ${timeoutMs} ms: ${why}`);
    };
    return new Promise((resolve, reject) => {
      // If the event loop was blocked, the result may be waiting behind the timer.
      const timer =
        timeoutMs > maxTimerMs ? undefined : setTimeout(() => setImmediate(expire), timeoutMs);
      const onAbort = (): void =>
        this.#fail(id, "CANCELLED", `${method} was aborted`, signal!.reason);
      const call = { bytes, signal, timer, resolve, reject, onAbort };
      if (signal !== undefined) listenToAbort(signal, call);
      this.#calls.set(id, call);
      this.#pendingBytes += bytes ?? 0;
      if (command === null) this.#runner.link.notify("read", id);
      else this.#runner.link.notify("propose", id, toPostable(command));
    });
  }

  #take(id: number): Call | undefined {
    const call = this.#calls.get(id);
    if (call === undefined) return undefined;
    this.#calls.delete(id);
    this.#pendingBytes -= call.bytes ?? 0;
    clearTimeout(call.timer);
    if (call.signal !== undefined) stopListeningToAbort(call.signal, call);
    return call;
  }

  #fail(id: number, code: ClerkErrorCode, text: string, cause?: unknown): void {
    const call = this.#take(id);
    if (call === undefined) return;
    this.#runner.link.notify("cancel", id);
    const mayHaveHappened = call.bytes !== null && code !== "INVALID_ARGUMENT";
    const explanation = mayHaveHappened ? `${text}; the command may take effect` : text;
    call.reject(new ClerkError(code, explanation, { mayHaveHappened, cause }));
  }
}

function invalidArgument(message: string, cause?: unknown): ClerkError {
  return new ClerkError("INVALID_ARGUMENT", message, { cause });
}

function checkMethods(name: string, object: object, methods: readonly string[]): void {
  const missing = methods.find((method) => typeof Object(object)[method] !== "function");
  if (missing !== undefined)
    throw new TypeError(`${name} must be an object with the methods ${methods.join(", ")}`);
}
