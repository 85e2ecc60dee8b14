import { bindContext } from "../../lib/background.js";
import { maxStreamCredit, streamMessageOverhead } from "../frames/framing.js";
import type { StreamOutput, StreamSource } from "../service.js";
import type { DrainWaiter } from "./outputBackpressure.js";

export interface StreamSenderOwner<Call> {
  /** Returns true if output can be added now; otherwise the owner calls `onDrain` later. */
  hasCapacity(sender: DrainWaiter): boolean;
  /** Writes one message and returns its size. On error, fails the call and returns -1. */
  sendMessage(call: Call, message: unknown): number;
  /** Called when the source has finished or was stopped. */
  onSourceEnded(call: Call): void;
}

/**
 * The sending side of a reply stream (server) or request stream (client). Its source may send while there is
 * flow-control credit and the output buffer is not full.
 */
export class StreamSender<Call> implements StreamOutput, DrainWaiter {
  readonly #owner: StreamSenderOwner<Call>;
  readonly #call: Call;
  /** Remaining credit in bytes; the last message may overdraw it. */
  #credit: number;
  #source: Omit<StreamSource, "start"> | null = null;
  #ended = false;
  #stopped = false;
  /** True while the source is blocked on credit. */
  #waits = false;

  constructor(owner: StreamSenderOwner<Call>, call: Call, credit: number) {
    this.#owner = owner;
    this.#call = call;
    this.#credit = credit;
  }

  /** Starts `source`, whose callbacks will run in the current async context. */
  start(source: StreamSource): void {
    this.#source = {
      onReady: bindContext(() => source.onReady()),
      onStopped: bindContext(() => source.onStopped()),
    };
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
    if (this.#credit <= 0) throw new Error("send() called without flow-control credit");
    const size = this.#owner.sendMessage(this.#call, message);
    if (size < 0) return;
    this.#credit -= size + streamMessageOverhead;
  }

  end(): void {
    if (this.#ended) return;
    this.#ended = true;
    this.#owner.onSourceEnded(this.#call);
  }

  /** Adds `bytes` of credit. Returns false if the total exceeds `maxStreamCredit`. */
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

  /** Stops sending and notifies the source, which must then end the stream. */
  stop(): void {
    if (this.#stopped) return;
    this.#stopped = true;
    this.#source?.onStopped();
  }
}
