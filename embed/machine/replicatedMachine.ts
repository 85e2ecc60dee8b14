import { describeBusyLoop } from "../../clerk/calls/outcome.js";
import { ClerkError, invalidArgument, type ClerkErrorCode } from "../../clerk/clerkError.js";
import { json, type ValueCodec } from "../../clerk/values/codecs.js";
import { listenToAbort, stopListeningToAbort } from "../../lib/abortListeners.js";
import { backoffMs } from "../../lib/backoff.js";
import { formatBytes, MiB, KiB } from "../../lib/bytes.js";
import { crc32 } from "../../lib/crc32.js";
import {
  type Environment,
  type Timer,
  delay,
  maxTimerMs,
  realEnvironment,
} from "../../lib/environment.js";
import { formatValue, getErrorMessage } from "../../lib/errors.js";
import { Fifo } from "../../lib/fifo.js";
import { checkOptionNames, type OptionNames } from "../../lib/optionNames.js";
import { queueMicrotask } from "../../lib/timers.js";
import { MachineDriver_Stub, mprpc } from "../../proto/index.js";
import type { MprpcChannel } from "../../rpc/mprpcChannel.js";
import { MprpcController } from "../../rpc/mprpcController.js";
import { RpcError } from "../../rpc/status.js";
import { processWide } from "../processWide.js";
import type { CustomMachine } from "../workerData.js";
import { MachineRunner, toBytes } from "./machineRunner.js";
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
   * @throws the `CommandRejectedError` that `apply` threw, or a `ClerkError`: see its `mayHaveHappened`.
   */
  propose(command: Command, options?: ReplicaCallOptions): Promise<Result>;

  /**
   * Resolves once the local state includes every command whose `propose` had resolved, on any replica, before this call.
   * Reading the state right then, before any other `await`, is linearizable. Writes nothing to the log (Raft dissertation §6.4).
   * @throws ClerkError
   */
  readBarrier(options?: ReplicaCallOptions): Promise<void>;
}

export interface MachineOwner {
  /** Called if the state machine can't continue. The node must then be stopped. */
  onFailure(error: Error): void;
  onSnapshotError(error: Error): void;
  readonly environment?: Environment;
}

const { Kind } = mprpc.embedded.v1.CallOutcome;

interface Call {
  readonly id: number;
  readonly method: "propose" | "readBarrier" | "load";
  readonly command: Uint8Array | null;
  readonly signal: AbortSignal | undefined;
  readonly timer: Timer | undefined;
  inflightBytes?: number;
  /** The attempt that is in flight to the node, or that the node has accepted. */
  attempt?: MprpcController | undefined;
  resolve(result: unknown): void;
  reject(error: unknown): void;
  onAbort(): void;
}

const optionNames: OptionNames<ReplicaCallOptions> = { timeoutMs: true, signal: true };
const defaultTimeoutMs = 30_000;
const maxCommandBytes = 4 * MiB;
const maxPendingCalls = 65_536;
const maxPendingBytes = 256 * MiB;
/**
 * Limit on the proposals in flight, each of which counts `proposalOverheadBytes` extra. Copying, forwarding and retrying
 * a whole burst at once would delay heartbeats.
 */
const maxInflightBytes = 4 * MiB;
const proposalOverheadBytes = 2 * KiB;
const minRetryMs = 5;
const maxRetryMs = 250;

/** The state machines that a replica is using, or has changed. */
const getUsedMachines = (): WeakSet<object> => processWide("machines", () => new WeakSet());

/** The application's end of a replicated state machine. Pass `custom` to the node that is to replicate it. */
export class ReplicatedMachine<Command, Result> implements ReplicaCalls<Command, Result> {
  readonly stateMachine: StateMachine<Command, Result>;
  readonly custom: CustomMachine;
  readonly #codec: ValueCodec<Command>;
  readonly #owner: MachineOwner;
  readonly #environment: Environment;
  readonly #closing = new AbortController();
  #stub!: MachineDriver_Stub;
  #runner: MachineRunner<Command> | undefined;
  /** The proposals that have not been sent, in order. */
  readonly #queue = new Fifo<number>();
  #inflightBytes = 0;
  readonly #calls = new Map<number, Call>();
  #lastId = 0;
  #pendingBytes = 0;
  #closed: { readonly cause: Error | undefined } | null = null;

  /** @throws TypeError if the state machine or the codec is malformed, or the state machine has been used. */
  constructor(
    machine: StateMachine<Command, Result>,
    codec: ValueCodec<Command> = json(),
    owner: MachineOwner,
  ) {
    checkMethods("stateMachine", machine, ["apply", "snapshot", "restore"]);
    checkMethods("codec", codec, ["encode", "decode"]);
    const { name = "default", version = "" } = machine;
    if (typeof name !== "string" || !/^[\w.-]{1,64}$/.test(name))
      throw new TypeError(`stateMachine.name must be 1 to 64 letters, digits or any of "._-"`);
    if (getUsedMachines().has(machine))
      throw new TypeError(
        "stateMachine belongs to an earlier start, so the log would be applied to it twice: pass a new object",
      );
    getUsedMachines().add(machine);
    const hashVersion = crc32(Buffer.from(`${typeof machine.hash} ${version}`));
    const progress = new Float64Array(new SharedArrayBuffer(8));
    this.custom = { name, hashVersion, progress };
    this.stateMachine = machine;
    this.#codec = codec;
    this.#owner = owner;
    this.#environment = owner.environment ?? realEnvironment;
  }

  /**
   * Resolves once the state on this node's disk has been loaded. Rejects with the reason if the replica stops first.
   * @param channel leads to the node's `CustomApplication`.
   */
  async start(channel: MprpcChannel): Promise<void> {
    this.#stub = new MachineDriver_Stub(channel);
    this.#runner = new MachineRunner({
      machine: this.stateMachine,
      codec: this.#codec,
      custom: this.custom,
      stub: this.#stub,
      environment: this.#environment,
      signal: this.#closing.signal,
      takeCall: (id) => this.#take(id),
      onSnapshotError: (error) => this.#owner.onSnapshotError(error),
    });
    this.#runner.run().catch((error: Error) => {
      // The owner learns separately why the node has stopped.
      if (this.#closed !== null || (error instanceof RpcError && channel.isClosed)) return;
      this.close(error);
      this.#owner.onFailure(error);
    });
    await this.#call("load", null, { timeoutMs: Infinity }).catch((error: unknown) => {
      throw this.#closed?.cause ?? error;
    });
  }

  async propose(command: Command, options?: ReplicaCallOptions): Promise<Result> {
    return this.#call("propose", this.#encode(command), options) as Promise<Result>;
  }

  async readBarrier(options?: ReplicaCallOptions): Promise<void> {
    await this.#call("readBarrier", null, options);
  }

  /** Rejects the pending calls. The state machine receives no further calls. */
  close(cause?: Error): void {
    // A start that has failed before it touched the state may be repeated.
    if (this.#closed === null && this.#runner?.hasChangedState !== true)
      getUsedMachines().delete(this.stateMachine);
    this.#closed = { cause: this.#closed?.cause ?? cause };
    this.#closing.abort();
    for (const id of this.#calls.keys()) this.#fail(id, "CLOSED", this.#closedText, cause);
  }

  get #closedText(): string {
    const cause = this.#closed?.cause;
    return cause === undefined ? "the replica is closed" : `the replica failed: ${cause.message}`;
  }

  #encode(command: Command): Uint8Array {
    let bytes: Uint8Array;
    try {
      // Copied, because the command may wait in the queue while its caller reuses the buffer.
      bytes = Buffer.from(toBytes(this.#codec.encode(command)));
      // Check that the command can be decoded. Once it is in the log, a decoding error would stop every replica.
      this.#codec.decode(Buffer.from(bytes));
    } catch (cause) {
      const problem = `cannot encode and decode the command: ${getErrorMessage(cause)}`;
      throw new ClerkError("INVALID_ARGUMENT", problem, { cause });
    }
    if (bytes.length <= maxCommandBytes) return bytes;
    const limit = formatBytes(maxCommandBytes);
    throw invalidArgument(`command too large (${bytes.length} bytes, max ${limit}): split it`);
  }

  #call(
    method: Call["method"],
    command: Uint8Array | null,
    options?: ReplicaCallOptions,
  ): Promise<unknown> {
    checkOptionNames(method, options, optionNames, invalidArgument);
    const { timeoutMs = defaultTimeoutMs, signal } = options ?? {};
    if (typeof timeoutMs !== "number" || !(timeoutMs > 0))
      throw invalidArgument(`timeoutMs must be greater than 0, not ${formatValue(timeoutMs)}`);
    if (this.#closed !== null) throw new ClerkError("CLOSED", this.#closedText, this.#closed);
    if (signal?.aborted === true)
      throw new ClerkError("CANCELLED", `${method} was aborted`, { cause: signal.reason });
    if (this.#calls.size >= maxPendingCalls || this.#pendingBytes > maxPendingBytes)
      throw new ClerkError("OVERLOADED", "too many pending calls: wait for earlier ones");
    const id = ++this.#lastId;
    const busyBeforeMs = this.#environment.busyMs?.() ?? 0;
    const expire = (): void => {
      const why = "no leader or quorum is reachable, or the state machine is behind";
      const hint = describeBusyLoop((this.#environment.busyMs?.() ?? 0) - busyBeforeMs, timeoutMs);
      this.#fail(
        id,
        "TIMEOUT",
        `${method} timed out after ${timeoutMs} ms: ${why}`,
        undefined,
        hint,
      );
    };
    return new Promise((resolve, reject) => {
      // If the event loop was blocked, the result may have arrived but still be unread when the timer fires.
      const timer =
        timeoutMs > maxTimerMs
          ? undefined
          : this.#environment.setTimer(timeoutMs, () => this.#environment.setTimer(0, expire));
      const onAbort = (): void =>
        this.#fail(id, "CANCELLED", `${method} was aborted`, signal!.reason);
      const call = { id, method, command, signal, timer, resolve, reject, onAbort };
      if (signal !== undefined) listenToAbort(signal, call);
      this.#calls.set(id, call);
      this.#pendingBytes += command?.length ?? 0;
      if (command === null) void this.#send(call);
      else this.#queue.push(id);
      this.#sendQueued();
    });
  }

  #sendQueued(): void {
    if (this.#queue.length > 2 * maxPendingCalls) this.#queue.filter((id) => this.#calls.has(id));
    while (this.#queue.length > 0 && this.#inflightBytes < maxInflightBytes) {
      const call = this.#calls.get(this.#queue.shift()!);
      if (call === undefined) continue;
      call.inflightBytes = call.command!.length + proposalOverheadBytes;
      this.#inflightBytes += call.inflightBytes;
      void this.#send(call);
    }
  }

  /** Repeats the call until the node accepts it. */
  async #send(call: Call): Promise<void> {
    const { id, command } = call;
    for (let failures = 0; this.#calls.has(id); failures++) {
      // An RPC fails only if it was canceled or the node is stopping, and `close` then ends the call.
      const outcome = await this.#attempt(call, (call.attempt = new MprpcController())).catch(
        () => null,
      );
      if (outcome === null || !this.#calls.has(id)) return;
      if (outcome.kind === Kind.RESULT_LOST) return this.#fail(id, "RESULT_LOST", outcome.problem);
      if (outcome.kind === Kind.DONE)
        return command === null ? this.#runner!.resolveAfter(outcome.step, id) : undefined;
      call.attempt = undefined;
      if (outcome.kind === Kind.INVALID) return this.#fail(id, "INVALID_ARGUMENT", outcome.problem);
      await delay(
        this.#environment,
        backoffMs(failures, minRetryMs, maxRetryMs, this.#environment.random()),
      );
    }
  }

  #attempt({ id, method, command }: Call, controller: MprpcController) {
    if (command !== null) return this.#stub.Propose({ call_id: id, command }, controller);
    return method === "load"
      ? this.#stub.Load({}, controller)
      : this.#stub.ReadBarrier({}, controller);
  }

  #take(id: number): Call | undefined {
    const call = this.#calls.get(id);
    if (call === undefined) return undefined;
    this.#calls.delete(id);
    this.#pendingBytes -= call.command?.length ?? 0;
    this.#runner?.barriers.delete(id);
    this.#inflightBytes -= call.inflightBytes ?? 0;
    // Deferred, because the queued calls may be about to fail for the same reason.
    if (this.#queue.length > 0) queueMicrotask(() => this.#sendQueued());
    call.timer?.();
    if (call.signal !== undefined) stopListeningToAbort(call.signal, call);
    return call;
  }

  #fail(id: number, code: ClerkErrorCode, text: string, cause?: unknown, hint = ""): void {
    const call = this.#take(id);
    if (call === undefined) return;
    call.attempt?.startCancel();
    const mayHaveHappened = call.command !== null && call.attempt !== undefined;
    const explanation = mayHaveHappened ? `${text}; the command may take effect` : text;
    call.reject(new ClerkError(code, explanation + hint, { mayHaveHappened, cause }));
  }
}

function checkMethods(name: string, object: object, methods: readonly string[]): void {
  const missing = methods.find((method) => typeof Object(object)[method] !== "function");
  if (missing !== undefined)
    throw new TypeError(`${name} must be an object with the methods ${methods.join(", ")}`);
}
