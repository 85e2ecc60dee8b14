import { maxStreamCredit, streamMessageOverhead } from "../frames/framing.js";
import type { StreamOutput, StreamSource } from "../api/service.js";
import type { DrainWaiter } from "./outputBackpressure.js";

export interface StreamSenderOwner<Call> {
  /** Whether output may be added now. If not, the owner calls `onDrain` once there is room. */
  hasCapacity(sender: DrainWaiter): boolean;
  /** Writes one message and returns its size; after an error it ends the call and returns -1. */
  sendMessage(call: Call, message: unknown): number;
  /** The source has ended, by itself or because it was stopped. */
  onSourceEnded(call: Call): void;
}

/**
 * The sending end of a stream, in a server that streams replies or in a client that streams
 * requests. The source of its messages sends them while the receiver has granted credit and the
 * output has room.
 */
export class StreamSender<Call> implements StreamOutput, DrainWaiter {
  readonly #owner: StreamSenderOwner<Call>;
  readonly #call: Call;
  /** Bytes that may be sent. The last message may go beyond it: the credit is then negative. */
  #credit: number;
  #source: StreamSource | null = null;
  #begun = false;
  #ended = false;
  #stopped = false;
  /** The source waits for credit. */
  #waits = false;

  constructor(owner: StreamSenderOwner<Call>, call: Call, credit: number) {
    this.#owner = owner;
    this.#call = call;
    this.#credit = credit;
  }

  /** True once the first message was sent. */
  get begun(): boolean {
    return this.#begun;
  }

  start(source: StreamSource): void {
    this.#source = source;
    source.start(this);
  }

  get ready(): boolean {
    if (this.#stopped || this.#ended) return false;
    if (this.#credit > 0) return this.#owner.hasCapacity(this);
    this.#waits = true;
    return false;
  }

  send(message: unknown): void {
    if (this.#stopped || this.#ended) return;
    if (this.#credit <= 0) throw new Error("a stream was sent more than its receiver has granted");
    const size = this.#owner.sendMessage(this.#call, message);
    if (size < 0) return;
    this.#begun = true;
    this.#credit -= size + streamMessageOverhead;
  }

  end(): void {
    if (this.#ended) return;
    this.#ended = true;
    this.#owner.onSourceEnded(this.#call);
  }

  /** The receiver allows `bytes` more. Returns false when the total is more than can be counted. */
  grant(bytes: number): boolean {
    this.#credit += bytes;
    if (this.#credit > maxStreamCredit) return false;
    if (this.#waits && this.#credit > 0) {
      this.#waits = false;
      this.onDrain();
    }
    return true;
  }

  onDrain(): void {
    if (!this.#stopped && !this.#ended) this.#source?.onReady();
  }

  /** Nothing can be sent any more: tells the source, which then ends. */
  stop(): void {
    if (this.#stopped) return;
    this.#stopped = true;
    this.#source?.onStopped();
  }
}
