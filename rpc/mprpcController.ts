import { anyAborted } from "../lib/abortListeners.js";
import { asError } from "../lib/errors.js";
import { checkOptionNames, type OptionNames } from "../lib/optionNames.js";
import type { PeerIdentity, Principal } from "./api/peerIdentity.js";
import {
  noDetails,
  RpcError,
  RpcStatus,
  statusFromNumber,
  statusName,
  withoutStack,
  type ErrorDetail,
} from "./api/status.js";

export interface MetadataEntry {
  /** Lower-case ASCII. */
  readonly key: string;
  readonly value: Uint8Array;
}

export type Metadata = readonly MetadataEntry[];

export const noMetadata: Metadata = Object.freeze([]);

/** Metadata that has arrived and is decoded when it is first read. */
export class ArrivedMetadata {
  readonly decode: () => Metadata;

  constructor(decode: () => Metadata) {
    this.decode = decode;
  }
}

export interface CallOptions {
  /**
   * How long to wait for the reply, or for the end of the stream. With 0 or less the call fails
   * with DEADLINE_EXCEEDED and is not sent. `Infinity`: no limit. Default: the channel's
   * `callTimeoutMs` for a reply, and no limit for a stream that has begun.
   */
  readonly timeoutMs?: number | undefined;
  readonly metadata?: Metadata | undefined;
  /** Cancels the call when it is aborted. */
  readonly signal?: AbortSignal | undefined;
  /**
   * For a handler that makes calls: the controller of the call that it answers. The new call ends
   * with that one, when its deadline passes or its client cancels or disconnects.
   */
  readonly parent?: MprpcController | undefined;
  /**
   * Waits while the server can't be reached, until the deadline passes, instead of failing with
   * UNAVAILABLE.
   */
  readonly waitForReady?: boolean | undefined;
  /** Repeats the call if it fails. Default: a call that a server may have run is never repeated. */
  readonly retry?: RetryPolicy | undefined;
}

/**
 * When a failed call is repeated, in gRPC's terms. All attempts together have the time of one call.
 * A stream is repeated only before its first reply has arrived, and if the client streams requests,
 * only before the server has taken half a window of them.
 */
export interface RetryPolicy {
  /** With the first one. */
  readonly maxAttempts: number;
  /** The pause before the second attempt is random and up to twice as long. Default: 50. */
  readonly initialBackoffMs?: number;
  /** The bound doubles with each attempt, up to this. Default: 1000. */
  readonly maxBackoffMs?: number;
  /** The failures after which the call is repeated. Default: UNAVAILABLE. */
  readonly retryableStatusCodes?: readonly RpcStatus[];
}

const callOptionNames: OptionNames<CallOptions> = {
  timeoutMs: true,
  metadata: true,
  signal: true,
  parent: true,
  waitForReady: "boolean",
  retry: true,
};
const retryOptionNames: OptionNames<RetryPolicy> = {
  maxAttempts: true,
  initialBackoffMs: true,
  maxBackoffMs: true,
  retryableStatusCodes: true,
};

/** The options that may take several attempts at a call. */
export type RetryOptions = Pick<CallOptions, "waitForReady" | "retry">;

/** The client that a call came from. All calls of a connection share this object. */
export interface CallOrigin {
  /** The revision of the wire format that the client speaks: see docs/reference/wire.md. */
  readonly revision: 1 | 2;
  /** Address and port of the client, for people to read. */
  readonly peer: string;
  /** Whether the connection uses TLS. */
  readonly encrypted?: boolean | undefined;
  /** The connection uses TLS or stays within this machine, so that passwords may be sent over it. */
  readonly isPrivate?: boolean | undefined;
  /** Undefined without TLS, or when the client has sent no certificate. */
  readonly identity?: PeerIdentity | undefined;
  /** For a client of gRPC: whether more than `maxOutputBytes` of its replies wait for it to read them. */
  readonly isOutputFull?: () => boolean;
  /** Undefined until the client has authenticated. */
  principal?: Principal | undefined;
  /** Called by a service that `authenticates`. Sets `principal` for all later calls. */
  authenticate?: ((principal: Principal) => void) | undefined;
  /**
   * Set by a handler. Called once when a revision-1 connection has ended. `finished`: the client
   * closed it, and every request had been answered.
   */
  onEnded?: ((finished: boolean) => void) | undefined;
}

/** A running call. */
interface Cancellable {
  cancel(controller: MprpcController): void;
}

interface Failure {
  readonly status: RpcStatus;
  readonly text: string;
  readonly cause: unknown;
  readonly details: readonly ErrorDetail[];
  /** What `MprpcController.error` has returned. */
  error: RpcError | null;
}

const noOrigin: CallOrigin = { revision: 2, peer: "" };
/** Shared, because a server makes a controller for each call. */
const noOptions: CallOptions = {};

/**
 * The options and the outcome of one call, as protobuf's `RpcController` in the C++ original. A
 * client makes one for each call, or reuses one after `reset`; the server passes one to the handler.
 */
export class MprpcController {
  /** Client: as in `CallOptions`. */
  timeoutMs: number | undefined;
  signal: AbortSignal | undefined;
  /**
   * Client, after a failure: true when the server has certainly not run the call, so that it is
   * safe to repeat.
   */
  notSent = false;
  /**
   * Client: as in `CallOptions`. Not declared as a field, so that a controller without these options,
   * such as each one in a server, need not store it.
   */
  declare repeat?: RetryOptions | undefined;
  /** Server: when the client stops waiting, on the clock of `performance.now`; Infinity: never. */
  deadline = Infinity;
  origin: CallOrigin = noOrigin;

  #metadata: Metadata | ArrivedMetadata;
  #replyMetadata: Metadata | ArrivedMetadata = noMetadata;
  #trailingMetadata: Metadata | ArrivedMetadata = noMetadata;
  /** One object instead of a field for each part, because most calls don't fail. */
  #failure: Failure | null = null;
  #canceled = false;
  #abort: AbortController | null = null;
  #listeners: (() => void)[] | null = null;
  #running: Cancellable | null = null;

  /** @throws TypeError for an unknown option. */
  constructor(options: CallOptions = noOptions) {
    this.timeoutMs = options.timeoutMs;
    this.#metadata = options.metadata ?? noMetadata;
    this.signal = options.signal;
    if (options !== noOptions) this.#setRareOptions(options);
  }

  #setRareOptions(options: CallOptions): void {
    checkOptionNames("an RPC call", options, callOptionNames);
    const { parent, waitForReady, retry } = options;
    checkOptionNames("retry", retry, retryOptionNames);
    if (waitForReady === true || retry !== undefined) this.repeat = { waitForReady, retry };
    if (parent === undefined) return;
    const { abortSignal } = parent;
    this.signal = this.signal === undefined ? abortSignal : anyAborted(this.signal, abortSignal);
    const left = parent.remainingMs();
    if (left < Infinity) this.timeoutMs = Math.min(left, this.timeoutMs ?? Infinity);
  }

  /** What the client sends beside the request. */
  get metadata(): Metadata {
    const metadata = this.#metadata;
    if (!(metadata instanceof ArrivedMetadata)) return metadata;
    return (this.#metadata = metadata.decode());
  }

  set metadata(metadata: Metadata | ArrivedMetadata) {
    this.#metadata = metadata;
  }

  /** What the server sends beside the reply, or with the first message of a stream. */
  get replyMetadata(): Metadata {
    const metadata = this.#replyMetadata;
    if (!(metadata instanceof ArrivedMetadata)) return metadata;
    return (this.#replyMetadata = metadata.decode());
  }

  set replyMetadata(metadata: Metadata | ArrivedMetadata) {
    this.#replyMetadata = metadata;
  }

  /** What the server sends with the end of a stream. */
  get trailingMetadata(): Metadata {
    const metadata = this.#trailingMetadata;
    if (!(metadata instanceof ArrivedMetadata)) return metadata;
    return (this.#trailingMetadata = metadata.decode());
  }

  set trailingMetadata(metadata: Metadata | ArrivedMetadata) {
    this.#trailingMetadata = metadata;
  }

  /** Clears everything, options included. Not while the call is running. */
  reset(): void {
    this.timeoutMs = undefined;
    this.metadata = noMetadata;
    this.replyMetadata = noMetadata;
    this.trailingMetadata = noMetadata;
    this.signal = undefined;
    if (this.repeat !== undefined) this.repeat = undefined;
    this.deadline = Infinity;
    this.origin = noOrigin;
    this.clearFailure();
    this.#canceled = false;
    this.#abort = null;
    this.#listeners = null;
    this.#running = null;
  }

  /** Prepares the controller for another attempt. */
  clearFailure(): void {
    this.notSent = false;
    this.#failure = null;
  }

  failed(): boolean {
    return this.#failure !== null;
  }

  get status(): RpcStatus {
    return this.#failure === null ? RpcStatus.OK : this.#failure.status;
  }

  /** What went wrong, for people to read; empty when nothing did. */
  errorText(): string {
    return this.#failure === null ? "" : this.#failure.text;
  }

  /** The error behind the failure, if there is one. It is not sent to the other side. */
  get cause(): unknown {
    return this.#failure?.cause;
  }

  /** Messages that the handler added to the failure; see `findDetail`. */
  get details(): readonly ErrorDetail[] {
    return this.#failure === null ? noDetails : this.#failure.details;
  }

  /** The failure as an error to throw; only when `failed()`. */
  error(): RpcError {
    const failure = this.#failure;
    if (failure === null) return new RpcError(RpcStatus.UNKNOWN, "the call has not failed");
    const { status, text, cause, details } = failure;
    const options = cause === undefined ? { details } : { details, cause };
    failure.error ??= withoutStack(() => new RpcError(status, text, options));
    return failure.error;
  }

  /**
   * Makes the call fail with `status`, a text for people and details for programs. OK, and any
   * number that is not a status, becomes UNKNOWN.
   */
  setFailed(
    reason: string,
    status: RpcStatus = RpcStatus.UNKNOWN,
    cause?: unknown,
    details: readonly ErrorDetail[] = noDetails,
  ): void {
    const kept = status === RpcStatus.OK ? RpcStatus.UNKNOWN : statusFromNumber(status);
    const text = reason || statusName(kept);
    this.#failure = { status: kept, text, cause, details, error: null };
  }

  /**
   * Makes the call fail with what a handler threw. An RpcError keeps its status, text and details;
   * anything else becomes INTERNAL, and the client learns nothing more of it.
   */
  setThrown(thrown: unknown): void {
    // `thrown` came from `error()`, so the failure is already recorded.
    if (this.#failure !== null && thrown === this.#failure.error) return;
    if (thrown instanceof RpcError) {
      this.setFailed(thrown.message, thrown.status, thrown, thrown.details);
      return;
    }
    // Without a cause, nobody would report that the handler has failed.
    this.setFailed("the handler failed", RpcStatus.INTERNAL, thrown ?? asError(thrown));
  }

  /**
   * Client: cancels the call, which fails with CANCELLED unless it has already ended.
   * @throws what the first failing listener threw, after all listeners were called.
   */
  startCancel(): void {
    if (this.#canceled) return;
    this.#canceled = true;
    const listeners = this.#listeners;
    this.#listeners = null;
    this.#running?.cancel(this);
    this.#abort?.abort(this.#abortReason());
    if (listeners !== null) callEach(listeners);
  }

  /** Server: whether the client has canceled the call or disconnected, or its deadline has passed. */
  isCanceled(): boolean {
    return this.#canceled;
  }

  /** Server: aborted when `isCanceled()` becomes true. Its reason is an RpcError. */
  get abortSignal(): AbortSignal {
    if (this.#abort === null) {
      this.#abort = new AbortController();
      if (this.#canceled) this.#abort.abort(this.#abortReason());
    }
    return this.#abort.signal;
  }

  #abortReason(): RpcError {
    if (this.failed()) return this.error();
    return new RpcError(RpcStatus.CANCELLED, "the client no longer waits");
  }

  /** Calls `callback` when the call is canceled, or at once if it already is. */
  notifyOnCancel(callback: () => void): void {
    if (this.#canceled) callback();
    else (this.#listeners ??= []).push(callback);
  }

  /** Server: the revision of the wire format that the client speaks. */
  get revision(): 1 | 2 {
    return this.origin.revision;
  }

  /** Server: address and port of the client. */
  get peer(): string {
    return this.origin.peer;
  }

  /**
   * Server: how long the client will still wait, in ms; 0 when the call is canceled, Infinity
   * without a deadline. Calls that a handler makes with `parent` take over its deadline.
   */
  remainingMs(): number {
    if (this.#canceled) return 0;
    return this.deadline === Infinity ? Infinity : Math.max(0, this.deadline - performance.now());
  }

  /**
   * Client: whether the call may pass its deadline while a reply is arriving on its connection, because
   * a large reply takes long on a slow link. A subclass that returns true must end the call itself.
   */
  get waitsForProgress(): boolean {
    return false;
  }

  /** Sets what `startCancel` cancels; null when the call has ended. */
  setRunning(running: Cancellable | null): void {
    this.#running = running;
  }
}

function callEach(callbacks: readonly (() => void)[]): void {
  const thrown: unknown[] = [];
  for (const callback of callbacks) {
    try {
      callback();
    } catch (error) {
      thrown.push(error);
    }
  }
  if (thrown.length > 0) throw thrown[0];
}
