import type { ClerkEnvironment } from "../../lib/environment.js";
import { formatValue } from "../../lib/errors.js";
import type { RpcOptions } from "../../rpc/options.js";
import { ClerkError, invalidArgument } from "../clerkError.js";
import { clerkLimits, type ClerkOptions } from "../options.js";
import type { Call, CallOptions } from "./call.js";
import { Dispatcher } from "./dispatcher.js";
import type { MemberList } from "./memberList.js";
import type { KnownNode, NodeTable } from "./nodeTable.js";

/** State shared by all parts of a Clerk: the node table, and the entry point for submitting calls. */
export class Calls {
  readonly table: NodeTable;
  readonly options: ClerkOptions;
  readonly environment: ClerkEnvironment;
  /** Maximum total size of the keys and values in one call. */
  readonly maxBytes: number;
  readonly #dispatcher: Dispatcher;
  readonly #closing = new AbortController();

  constructor(
    table: NodeTable,
    options: ClerkOptions,
    rpc: RpcOptions,
    environment: ClerkEnvironment,
  ) {
    this.table = table;
    this.options = options;
    this.environment = environment;
    this.maxBytes = rpc.maxRequestBytes - clerkLimits.requestOverheadBytes;
    this.#dispatcher = new Dispatcher(table, options, environment);
  }

  /** Aborted when the Clerk is closed. */
  get closing(): AbortSignal {
    return this.#closing.signal;
  }

  /** The presumed leader. */
  get leader(): KnownNode {
    return this.#dispatcher.leader;
  }

  /** Returns the node with the lowest latency. */
  nearest(): Promise<KnownNode> {
    return this.#dispatcher.nearest();
  }

  /** Submits the call returned by `createCall`. Synchronous exceptions become rejections. */
  run<Result>(createCall: () => Call<Result>): Promise<Result> {
    return new Promise((resolve, reject) => {
      const call = createCall();
      call.resolve = resolve;
      call.reject = reject;
      if (call.bytes > this.maxBytes) throw this.#tooLarge(call.bytes);
      const timeoutMs = checkTimeout(call.timeoutMs ?? this.options.timeoutMs);
      call.deadline = this.environment.now() + timeoutMs;
      this.#dispatcher.submit(call);
    });
  }

  /** Returns options that give several calls one shared deadline: `timeoutMs` always yields the remaining time. */
  withSharedDeadline(options: CallOptions = {}): CallOptions {
    const timeoutMs = checkTimeout(options.timeoutMs ?? this.options.timeoutMs);
    return this.withDeadline(this.environment.now() + timeoutMs, options);
  }

  /** Like `withSharedDeadline`, with an absolute deadline on the environment's clock. */
  withDeadline(deadline: number, options: CallOptions | undefined): CallOptions {
    const { environment } = this;
    return {
      ...options,
      get timeoutMs() {
        return deadline - environment.now();
      },
    };
  }

  /** Applies a member list received from `from`. */
  updateMembers(from: KnownNode, members: MemberList): void {
    this.#dispatcher.updateMembers(from, members);
  }

  /** Makes later writes open a new session. */
  discardSession(): void {
    this.#dispatcher.discardSession();
  }

  close(): void {
    if (this.closing.aborted) return;
    this.#closing.abort();
    this.#dispatcher.close();
    this.table.close();
  }

  #tooLarge(bytes: number): ClerkError {
    const explanation = `keys and values too large: ${bytes} bytes (limit ${this.maxBytes})`;
    return new ClerkError("TOO_LARGE", explanation);
  }
}

export function checkTimeout(timeoutMs: number): number {
  if (typeof timeoutMs === "number" && !Number.isNaN(timeoutMs)) return timeoutMs;
  throw invalidArgument(`invalid timeoutMs: ${formatValue(timeoutMs)}`);
}
