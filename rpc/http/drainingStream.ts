import { clearTimeout, setTimeout } from "../../lib/timers.js";
import type { ByteWriter } from "../byteWriter.js";
import { ignored } from "./httpCall.js";
import type { HeaderList, Http2Error, HttpStream, HttpStreamOwner } from "./transport.js";

/**
 * Delays the end of an early response until the rest of the request has been discarded. HTTP/2 would otherwise reset
 * the stream, and curl reports that instead of the response.
 */
export class DrainingStream implements HttpStream, HttpStreamOwner {
  readonly version = 2;
  owner = ignored;
  readonly #stream: HttpStream;
  readonly #timeoutMs: number;
  #unconsumedBytes = 0;
  #isRequestOpen = true;
  /** Non-null once the owner has ended the response. */
  #trailers: HeaderList | null = null;
  #timer: NodeJS.Timeout | undefined;

  /** @param timeoutMs the maximum delay. */
  constructor(stream: HttpStream, timeoutMs: number) {
    this.#stream = stream;
    this.#timeoutMs = timeoutMs;
  }

  get isDiscarding(): boolean {
    return this.#trailers !== null;
  }

  onData(bytes: Buffer, start: number, end: number): void {
    this.#unconsumedBytes += end - start;
    if (this.#trailers === null) this.owner.onData(bytes, start, end);
    else this.consume(this.#unconsumedBytes);
  }

  onEnd(): void {
    this.#isRequestOpen = false;
    clearTimeout(this.#timer);
    if (this.#trailers === null) this.owner.onEnd();
    else this.#stream.end(this.#trailers);
  }

  onReady(): void {
    this.owner.onReady();
  }

  onReset(): void {
    this.#isRequestOpen = false;
    clearTimeout(this.#timer);
    this.owner.onReset();
  }

  get ready(): boolean {
    return this.#stream.ready;
  }

  respond(headers: HeaderList): void {
    this.#stream.respond(headers);
  }

  send(body: ByteWriter): void {
    this.#stream.send(body);
  }

  end(trailers: HeaderList): void {
    if (!this.#isRequestOpen) return this.#stream.end(trailers);
    this.#trailers = trailers;
    this.#timer ??= setTimeout(() => this.#stream.end(trailers), this.#timeoutMs).unref();
    this.consume(this.#unconsumedBytes);
  }

  consume(bytes: number): void {
    this.#unconsumedBytes -= bytes;
    this.#stream.consume(bytes);
  }

  reset(code: Http2Error): void {
    this.#stream.reset(code);
  }
}
