import type { Connection } from "../connection/connection.js";
import { tooLarge } from "../frames/framing.js";
import type { MethodDescriptor, RpcService } from "../api/service.js";
import type { CallOrigin, MprpcController } from "../mprpcController.js";
import type { RpcOptions } from "../options.js";
import { ByteWriter } from "../protobuf/byteWriter.js";

/**
 * Gap between replies to a v1 client whose threads share a connection. The client must read each
 * reply before the next arrives, even if it is preempted for 3 to 4 ms.
 */
export const v1ReplyGapMs = 5;

/** The part of a `ServerCall` that is needed here. */
interface V1Call {
  readonly controller: MprpcController;
  readonly offered: { readonly service: RpcService; readonly method: MethodDescriptor };
}

export interface V1Owner<Call> {
  /** The call's reply was sent, or never can be. */
  onReplied(call: Call): void;
  /** A request can't be answered, so the connection will be reset: no more requests are read. */
  onUnanswerable(): void;
  onReplyEncoded(bytes: number): void;
  /** The reply can't be encoded, or is too large. */
  onReplyBroken(call: Call, error: unknown): void;
}

/** Gives the bytes of a reply, or null when there is no reply to send. */
type Encode = () => Uint8Array | null;

interface Outcome<Call> {
  /** Null for a request that was refused. */
  readonly call: Call | null;
  /** Null while the call runs. */
  encode: Encode | null;
}

const noReply: Encode = () => null;

/**
 * What a server does differently for a client that speaks revision 1, the wire format of the C++
 * original.
 *
 * A revision-1 reply says neither how long it is nor which request it answers, and the client takes
 * whatever one `recv` returns for one reply. So replies go out in the order of the requests, each
 * in a write of its own, and none is empty. Where there is no reply to send, the connection is
 * reset: revision-1 clients survive a reset, but would wait for ever without an answer.
 *
 * A client whose threads share the connection may have several requests waiting, and would read two
 * replies that arrive close together as one. The server notices such a client when a request
 * arrives while another is unanswered. From then on its replies are `v1ReplyGapMs` apart.
 */
export class V1Connection<Call extends V1Call> {
  readonly #connection: Connection;
  readonly #origin: CallOrigin;
  readonly #options: RpcOptions;
  readonly #owner: V1Owner<Call>;
  /** One for each unanswered request, in the order of their arrival. */
  readonly #outcomes: Outcome<Call>[] = [];
  #writing = false;
  /** True once two requests have waited at the same time. */
  #shared = false;
  /** The earliest time for the next reply. */
  #nextAt = 0;
  #gapTimer: NodeJS.Timeout | null = null;
  /** True when the client sent its FIN after it had received all replies. */
  #finished = false;
  #halfClosedTimer: NodeJS.Timeout | null = null;

  constructor(
    connection: Connection,
    origin: CallOrigin,
    options: RpcOptions,
    owner: V1Owner<Call>,
  ) {
    this.#connection = connection;
    this.#origin = origin;
    this.#options = options;
    this.#owner = owner;
  }

  /** True when every request was answered. */
  get idle(): boolean {
    return this.#outcomes.length === 0;
  }

  /** A request arrived, and `call` will run it. */
  begin(call: Call): void {
    call.controller.origin = this.#origin;
    this.#add({ call, encode: null });
  }

  /** Resets the connection once the requests before this one are answered. */
  refuse(call: Call | null = null): void {
    this.#owner.onUnanswerable();
    const outcome = this.#outcomes.find((candidate) => call !== null && candidate.call === call);
    if (outcome === undefined) this.#add({ call, encode: noReply });
    else outcome.encode = noReply;
    this.#pump();
  }

  /**
   * The handler has finished. The reply is encoded when its turn has come, so that no more than one
   * is held for a client that reads slowly; or at once, where the response may change.
   */
  answer(call: Call, response: unknown): void {
    const outcome = this.#outcomes.find((candidate) => candidate.call === call);
    if (outcome === undefined) {
      // The connection was closed meanwhile.
      this.#owner.onReplied(call);
      return;
    }
    const failed = call.controller.failed();
    outcome.encode = failed ? noReply : () => this.#encode(call, response);
    if (call.offered.service.borrowsBytes === true) {
      const reply = outcome.encode();
      outcome.encode = () => reply;
    }
    this.#pump();
  }

  /**
   * The client sent a FIN, but may still read the replies to its requests. The FIN of a client that
   * has gone looks the same, and a handler may never finish, so the client gets them only for some
   * time.
   */
  onHalfClosed(): void {
    this.#finished = this.idle && this.#connection.outputBytes === 0;
    const { halfClosedTimeoutMs } = this.#options;
    this.#halfClosedTimer ??= setTimeout(() => this.#connection.reset(), halfClosedTimeoutMs);
  }

  /** The connection is closed, `orderly` when without an error. Drops the waiting replies. */
  onClosed(orderly: boolean): void {
    if (this.#gapTimer !== null) clearTimeout(this.#gapTimer);
    if (this.#halfClosedTimer !== null) clearTimeout(this.#halfClosedTimer);
    for (const { call, encode } of this.#outcomes.splice(0)) {
      if (call !== null && encode !== null) this.#owner.onReplied(call);
    }
    this.#origin.onEnded?.(orderly && this.#finished);
  }

  #add(outcome: Outcome<Call>): void {
    if (this.#outcomes.length > 0) this.#shared = true;
    this.#outcomes.push(outcome);
  }

  #encode(call: Call, response: unknown): Uint8Array | null {
    try {
      const writer = new ByteWriter();
      call.offered.method.response.encode(response, writer);
      const { maxReplyBytes } = this.#options;
      if (writer.length > maxReplyBytes) throw tooLarge("reply", writer.length, maxReplyBytes);
      this.#owner.onReplyEncoded(writer.length);
      return writer.view();
    } catch (error) {
      this.#owner.onReplyBroken(call, error);
      return null;
    }
  }

  /** Sends the next reply, if it is ready and may go out now. */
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
   * Returns false when the next reply may go out now. A timer that was set late in a long turn of
   * the event loop fires too early, so the clock decides.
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
