import { Fifo } from "../../lib/fifo.js";

/** A received message that has not been consumed yet. */
interface Arrived<T> {
  readonly message: T;
  readonly cost: number;
}

interface Waiter<T> {
  resolve(result: IteratorResult<T, undefined>): void;
  reject(error: unknown): void;
}

/**
 * Buffers a stream's messages between the connection and the consumer (a handler or the application), which iterates
 * over them once. The queue itself is unbounded; flow control bounds it, because credit is granted only through
 * `onTaken`.
 */
export class MessageQueue<T = unknown> implements AsyncIterableIterator<T, undefined> {
  readonly #onTaken: (cost: number) => void;
  readonly #arrived = new Fifo<Arrived<T>>();
  readonly #waiting = new Fifo<Waiter<T>>();
  #ended = false;
  #error: unknown = undefined;

  /** `onTaken` receives each message's `cost` once the message is consumed. */
  constructor(onTaken: (cost: number) => void) {
    this.#onTaken = onTaken;
  }

  /** True if the consumer is waiting for the next message. */
  get isWaiting(): boolean {
    return this.#waiting.length > 0;
  }

  /** Enqueues a received message. Dropped if the stream has ended. */
  push(message: T, cost: number): void {
    if (this.#ended) return;
    const waiter = this.#waiting.shift();
    if (waiter === undefined) {
      this.#arrived.push({ message, cost });
      return;
    }
    this.#onTaken(cost);
    waiter.resolve({ value: message, done: false });
  }

  /** Ends the stream. The consumer still receives the buffered messages, then `error` if given. */
  end(error?: unknown): void {
    if (!this.#ended) this.#end(error);
  }

  /** Cancels the stream. Buffered messages are discarded, and the consumer receives `error`. */
  cancel(error: unknown): void {
    if (!this.#ended || this.#arrived.length > 0) this.#drop(error);
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  /** Resolves with the next message. If the stream has failed, rejects once. */
  next(): Promise<IteratorResult<T, undefined>> {
    const arrived = this.#arrived.shift();
    if (arrived !== undefined) {
      this.#onTaken(arrived.cost);
      return Promise.resolve({ value: arrived.message, done: false });
    }
    return new Promise((resolve, reject) => {
      this.#waiting.push({ resolve, reject });
      if (this.#ended) this.#settle();
    });
  }

  /** Stops consuming. Invoked by `for await` when the loop exits early. */
  return(): Promise<IteratorResult<T, undefined>> {
    this.#drop(undefined);
    return Promise.resolve({ value: undefined, done: true });
  }

  #drop(error: unknown): void {
    this.#arrived.filter(() => false);
    this.#end(error);
  }

  #end(error: unknown): void {
    this.#ended = true;
    this.#error = error;
    this.#settle();
  }

  /** The first pending `next` call rejects with the error; the others resolve as done. */
  #settle(): void {
    for (let w = this.#waiting.shift(); w !== undefined; w = this.#waiting.shift()) {
      const error = this.#error;
      this.#error = undefined;
      if (error === undefined) w.resolve({ value: undefined, done: true });
      else w.reject(error);
    }
  }
}
