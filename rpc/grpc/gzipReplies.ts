import { MiB } from "../../lib/bytes.js";
import { ByteWriter } from "../byteWriter.js";
import type { HeaderList, Http2Error, HttpStream } from "../http/transport.js";
import { gzip, minGzipBytes } from "./gzip.js";
import { addPrefix, prefixBytes } from "./messageFrames.js";

const encodingHeaders: HeaderList = ["grpc-encoding", "gzip", "grpc-accept-encoding", "gzip"];

/** While this much is waiting for compression in the process, replies are sent uncompressed. */
const maxBacklogBytes = 32 * MiB;
let backlogBytes = 0;

/** Compresses the messages of a response, except those that would not benefit. */
export class GzipReplies implements HttpStream {
  readonly version = 2;
  readonly #stream: HttpStream;
  readonly #onReady: () => void;
  readonly #connection: object;
  /** Resolves once everything so far has been passed to `#stream`; null if it already has. */
  #pending: Promise<void> | null = null;

  constructor(stream: HttpStream, onReady: () => void, connection: object) {
    this.#stream = stream;
    this.#onReady = onReady;
    this.#connection = connection;
  }

  get ready(): boolean {
    return this.#pending === null && this.#stream.ready;
  }

  respond(headers: HeaderList): void {
    this.#stream.respond([...headers, ...encodingHeaders]);
  }

  send(body: ByteWriter): void {
    const compresses = body.length >= minGzipBytes && backlogBytes < maxBacklogBytes;
    if (!compresses && this.#pending === null) return this.#stream.send(body);
    const plain = body.finish();
    const framed = compresses ? this.#compress(plain) : plain;
    this.#enqueue(async () => this.#stream.send(new ByteWriter(16, true).borrowRaw(await framed)));
  }

  async #compress(plain: Buffer): Promise<Buffer> {
    backlogBytes += plain.length;
    // zlib fails only if it runs out of memory.
    const packed = await gzip(plain.subarray(prefixBytes), this.#connection).catch(() => plain);
    backlogBytes -= plain.length;
    return prefixBytes + packed.length < plain.length ? addPrefix(packed, true) : plain;
  }

  end(trailers: HeaderList): void {
    if (this.#pending === null) this.#stream.end(trailers);
    else this.#enqueue(() => this.#stream.end(trailers));
  }

  #enqueue(write: () => void | Promise<void>): void {
    const previous = this.#pending;
    const run = async (): Promise<void> => {
      await previous;
      await write();
      if (this.#pending !== pending) return;
      this.#pending = null;
      this.#onReady();
    };
    const pending = (this.#pending = run());
  }

  consume(bytes: number): void {
    this.#stream.consume(bytes);
  }

  reset(code: Http2Error): void {
    this.#stream.reset(code);
  }
}
