import { Fifo } from "../../lib/fifo.js";
import { copyOut } from "../frames/gatherer.js";
import { fieldBudget } from "../messageReader.js";
import { decodePart, type Codec } from "../service.js";
import { RpcError } from "../status.js";
import { MessageQueue } from "../streams/messageQueue.js";
import { tooManyFields, undecodable } from "./serverErrors.js";

/** Estimated memory of a decoded field or metadata entry, without its content. */
export const bytesPerField = 64;

/** The result of the last `decodeRequest`, which is not returned, to avoid an allocation per call. */
export const decoded = {
  /** Estimated memory that the request retains. */
  bytes: 0,
};

/**
 * Decodes the request in `bytes[start..end)`. A field takes as little as two bytes, so its decoded form can be 50 times
 * larger; `maxFields` bounds that memory and the time to allocate it.
 * @param isRetained true if the request may be held for long. It then does not reference a much larger `bytes`.
 * @throws RpcError if the request is malformed or has more than `maxFields` fields.
 */
export function decodeRequest(
  codec: Codec<unknown>,
  bytes: Buffer,
  start: number,
  end: number,
  maxFields: number,
  isRetained: boolean,
): unknown {
  fieldBudget.left = maxFields;
  try {
    const request =
      isRetained && (end - start) * 2 <= bytes.length
        ? codec.decode(copyOut(bytes, start, end))
        : decodePart(codec, bytes, start, end);
    const fields = maxFields === Infinity ? 0 : maxFields - fieldBudget.left;
    decoded.bytes = Math.max(end - start, Math.ceil(fields) * bytesPerField);
    return request;
  } catch (error) {
    throw fieldBudget.left < 0 ? tooManyFields(maxFields) : undecodable(error);
  } finally {
    fieldBudget.left = Infinity;
  }
}

/** Flow control for a client's request stream. */
export interface RequestWindow {
  /** Returns the cost of a received message, or an error if it exceeds the client's allowance. */
  receive(bytes: number): number | RpcError;
  /** Releases `cost` of credit after the handler has consumed messages. */
  take(cost: number): void;
  /** Returns the error that prevents holding a decoded message of this size, or null. */
  checkDecoded(bytes: number): RpcError | null;
}

/** Applies the server's limits to the requests of one stream. */
export interface RequestAdmission {
  /** @throws RpcError if the message is not admitted; see also `decodeRequest`. */
  decode(bytes: Buffer, start: number, end: number, isRetained: boolean): unknown;
  /** Adjusts the memory that is charged for the stream by `bytes`, which may be negative. */
  hold(bytes: number): void;
}

/** The receiving side of a client's request stream. */
export class IncomingRequests {
  /**
   * The requests, as passed to the handler. Iteration ends after the client's last request, and throws an RpcError if
   * the client cancels or disconnects or the deadline expires.
   */
  readonly messages: MessageQueue;
  readonly #admission: RequestAdmission;
  readonly #window: RequestWindow;
  /** The memory that is charged for each queued message. */
  readonly #heldBytes = new Fifo<number>();

  constructor(admission: RequestAdmission, window: RequestWindow) {
    this.#admission = admission;
    this.#window = window;
    this.messages = new MessageQueue((cost) => {
      admission.hold(-this.#heldBytes.shift()!);
      window.take(cost);
    });
  }

  /** Handles the message in `bytes[start..end)`. Returns an error if it is invalid or not admitted, otherwise null. */
  receive(bytes: Buffer, start: number, end: number): RpcError | null {
    const cost = this.#window.receive(end - start);
    if (cost instanceof RpcError) return cost;
    const { messages } = this;
    let message: unknown;
    try {
      message = this.#admission.decode(bytes, start, end, !messages.isWaiting);
    } catch (error) {
      return error as RpcError;
    }
    const heldBytes = Math.max(cost, decoded.bytes);
    const error = this.#window.checkDecoded(heldBytes);
    if (error !== null) return error;
    this.#heldBytes.push(heldBytes);
    this.#admission.hold(heldBytes);
    messages.push(message, cost);
    return null;
  }
}
