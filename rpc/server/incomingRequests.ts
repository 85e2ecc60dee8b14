import { decodePart, type Codec } from "../api/service.js";
import { RpcError } from "../api/status.js";
import { MessageQueue } from "../streams/messageQueue.js";
import { undecodable } from "./serverErrors.js";

/** Flow control for a client's request stream. */
export interface RequestWindow {
  /** Returns the cost of a received message, or an error if it exceeds the client's allowance. */
  receive(bytes: number): number | RpcError;
  /** Releases `cost` of credit after the handler has consumed messages. */
  take(cost: number): void;
}

/** The receiving side of a client's request stream. */
export class IncomingRequests {
  /**
   * The requests, as passed to the handler. Iteration ends after the client's last request, and throws an RpcError if
   * the client cancels or disconnects or the deadline expires.
   */
  readonly messages: MessageQueue;
  readonly #codec: Codec<unknown>;
  readonly #window: RequestWindow;

  constructor(codec: Codec<unknown>, window: RequestWindow) {
    this.#codec = codec;
    this.#window = window;
    this.messages = new MessageQueue((cost) => window.take(cost));
  }

  /** Handles the message in `bytes[start..end)`. Returns an error if it is invalid, otherwise null. */
  receive(bytes: Buffer, start: number, end: number): RpcError | null {
    const cost = this.#window.receive(end - start);
    if (cost instanceof RpcError) return cost;
    try {
      this.messages.push(this.#decode(bytes, start, end), cost);
      return null;
    } catch (error) {
      return undecodable(error);
    }
  }

  /**
   * A decoded message may reference `bytes`, which can be far larger than the message. Queued messages are therefore
   * copied, to avoid pinning the whole chunk.
   */
  #decode(bytes: Buffer, start: number, end: number): unknown {
    const isMostOfIt = (end - start) * 2 > bytes.length;
    if (isMostOfIt || this.messages.isWaiting) return decodePart(this.#codec, bytes, start, end);
    return this.#codec.decode(new Uint8Array(bytes.subarray(start, end)));
  }
}
