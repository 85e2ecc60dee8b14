import { clearTimeout, performance, setTimeout } from "../../lib/timers.js";
import { ByteWriter } from "../byteWriter.js";
import type { Connection } from "../connection/connection.js";
import { tooLarge } from "../frames/framing.js";
import type { CallOrigin, MprpcController } from "../mprpcController.js";
import type { RpcOptions } from "../options.js";
import type { Codec } from "../service.js";

/**
 * Gap between replies to a v1 client whose threads share a connection. The client must read each
 * reply before the next arrives, even if it is preempted for 3 to 4 ms.
 */
export const v1ReplyGapMs = 5;

/** The subset of `ServerCall` used here. */
interface V1Call {
  readonly controller: MprpcController;
  readonly offered: { readonly response: Codec<unknown> };
}

export interface V1Owner<Call> {
  /** Called when the call's reply has been sent or discarded. */
  onReplied(call: Call): void;
  /** Called when a request cannot be answered in protocol v1. Stop reading: the connection will be reset. */
  onCannotReply(): void;
  onReplyEncoded(bytes: number): void;
  /** The reply can't be encoded, or is too large. */
  onReplyBroken(call: Call, error: unknown): void;
}

/** Returns the encoded reply, or null if there is none to send. */
type Encode = () => Uint8Array | null;

interface PendingReply<Call> {
  /** Null for a rejected request. */
  readonly call: Call | null;
  /** Null while the call runs. */
  encode: Encode | null;
}

const noReply: Encode = () => null;

/**
 * Server-side handling of protocol v1, the wire format of the C++ implementation.
 *
 * A v1 reply has no length prefix and no call ID, and the client treats the result of one `recv` as one reply. Replies
 * are therefore sent in request order, one write each, and are never empty. If there is no reply to send, the
 * connection is reset: v1 clients recover from a reset, but would otherwise wait forever.
 *
 * A client whose threads share a connection may pipeline requests, and would read two closely spaced replies as one.
 * The server detects this when a request arrives while another is pending, and from then on spaces its replies
 * `v1ReplyGapMs` apart.
 */
export class V1Connection<Call extends V1Call> {
  readonly #connection: Connection;
  readonly origin: CallOrigin;
  readonly #options: RpcOptions;
  readonly #owner: V1Owner<Call>;
  /** One entry per pending request, in arrival order. */
  readonly #outcomes: PendingReply<Call>[] = [];
  #writing = false;
  #shared = false;
  /** The earliest time for the next reply. */
  #nextAt = 0;
  #gapTimer: NodeJS.Timeout | null = null;
  #halfClosedTimer: NodeJS.Timeout | null = null;

  constructor(
    connection: Connection,
    origin: CallOrigin,
    options: RpcOptions,
    owner: V1Owner<Call>,
  ) {
    this.#connection = connection;
    this.origin = origin;
    this.#options = options;
    this.#owner = owner;
  }

  /** True if no request is pending. */
  get idle(): boolean {
    return this.#outcomes.length === 0;
  }

  /** True once the client has pipelined requests, so that a reply may have to wait for others. */
  get isShared(): boolean {
    return this.#shared;
  }

  /** Reserves the next position in the reply order for `call`. */
  begin(call: Call): void {
    this.#add({ call, encode: null });
  }

  /** Resets the connection once all earlier requests have been replied to. */
  reject(call: Call | null = null): void {
    this.#owner.onCannotReply();
    const outcome = this.#outcomes.find((candidate) => call !== null && candidate.call === call);
    if (outcome === undefined) this.#add({ call, encode: noReply });
    else outcome.encode = noReply;
    this.#pump();
  }

  /** Called when the handler finishes. If `isShared`, `response` may be encoded later. */
  sendReply(call: Call, response: unknown): void {
    const outcome = this.#outcomes.find((candidate) => candidate.call === call);
    if (outcome === undefined) {
      // The connection has already closed.
      this.#owner.onReplied(call);
      return;
    }
    const failed = call.controller.failed();
    outcome.encode = failed ? noReply : () => this.#encode(call, response);
    this.#pump();
  }

  /**
   * The client sent a FIN but may still read pending replies. This is indistinguishable from a disconnect, and a
   * handler may never finish, so the connection is reset after a timeout.
   */
  onHalfClosed(): void {
    const { halfClosedTimeoutMs } = this.#options;
    this.#halfClosedTimer ??= setTimeout(() => this.#connection.reset(), halfClosedTimeoutMs);
  }

  /** Drops the pending replies after the connection has closed. */
  onClosed(): void {
    if (this.#gapTimer !== null) clearTimeout(this.#gapTimer);
    if (this.#halfClosedTimer !== null) clearTimeout(this.#halfClosedTimer);
    for (const { call, encode } of this.#outcomes.splice(0)) {
      if (call !== null && encode !== null) this.#owner.onReplied(call);
    }
    this.origin.onClosed?.();
  }

  #add(outcome: PendingReply<Call>): void {
    if (this.#outcomes.length > 0) this.#shared = true;
    this.#outcomes.push(outcome);
  }

  #encode(call: Call, response: unknown): Uint8Array | null {
    try {
      const writer = new ByteWriter();
      call.offered.response.encode(response, writer);
      const { maxReplyBytes } = this.#options;
      if (writer.length > maxReplyBytes) throw tooLarge("reply", writer.length, maxReplyBytes);
      this.#owner.onReplyEncoded(writer.length);
      return writer.view();
    } catch (error) {
      this.#owner.onReplyBroken(call, error);
      return null;
    }
  }

  /** Sends the next reply if it is ready and due. */
  #pump(): void {
    const first = this.#outcomes[0];
    if (first === undefined || first.encode === null) return;
    if (this.#writing || this.#gapTimer !== null) return;
    if (this.#shared && this.#waitForGap()) return;
    const { call } = first;
    const reply = first.encode();
    if (call === null || reply === null || reply.length === 0) {
      this.#connection.reset();
      return;
    }
    this.#writing = true;
    this.#connection.writeAlone(reply, () => {
      this.#writing = false;
      // `onClosed` has released the call already.
      if (this.#outcomes[0] !== first) return;
      this.#outcomes.shift();
      if (this.#shared) this.#nextAt = performance.now() + v1ReplyGapMs;
      this.#owner.onReplied(call);
      this.#pump();
    });
  }

  /**
   * Returns false if the next reply can be sent now. Rechecks the clock, because a timer set late in a long event-loop
   * iteration fires early.
   */
  #waitForGap(): boolean {
    const waitMs = this.#nextAt - performance.now();
    if (waitMs <= 0) return false;
    this.#gapTimer = setTimeout(() => {
      this.#gapTimer = null;
      this.#pump();
    }, waitMs);
    return true;
  }
}
