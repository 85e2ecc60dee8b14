import { Gatherer } from "../frames/gatherer.js";
import { Http2Error, type HeaderList } from "../grpc/transport.js";
import { checkDependency, endOfPadded, ErrorCode, Flag, Http2Violation } from "./frames.js";
import { HpackDecoder } from "./hpackDecoder.js";

/** A header list above `maxHeaderBytes` fails its request. One above this multiple of it closes the connection. */
const maxHeaderBlockFactor = 4;

export interface HeaderReaderOwner {
  /** `headers` is null for a list that is too large. `rules` has the bits of `FieldRule`. */
  onList(streamId: number, endStream: boolean, headers: HeaderList | null, rules: number): void;
}

/** Puts header lists together that arrive in several frames, and decodes them. */
export class HeaderReader {
  readonly #owner: HeaderReaderOwner;
  readonly #decoder: HpackDecoder;
  readonly #maxBytes: number;
  /**
   * The next three fields describe the header list that is still incomplete: its stream, whether the request ends
   * with the list, and the bytes that have arrived so far.
   */
  #streamId = 0;
  #endStream = false;
  readonly #bytes = new Gatherer();

  constructor(maxHeaderBytes: number, owner: HeaderReaderOwner) {
    this.#owner = owner;
    this.#decoder = new HpackDecoder(maxHeaderBytes);
    this.#maxBytes = maxHeaderBytes * maxHeaderBlockFactor;
  }

  /** The stream whose list is incomplete, or 0. No other frames may come until it is complete. */
  get streamId(): number {
    return this.#streamId;
  }

  /** Reads a HEADERS frame. */
  begin(flags: number, streamId: number, bytes: Buffer, start: number, end: number): void {
    let from = start;
    let to = end;
    if ((flags & Flag.PADDED) !== 0) {
      to = endOfPadded(bytes, start, end);
      from++;
    }
    if ((flags & Flag.PRIORITY) !== 0) {
      if (to - from < 5) throw new Http2Violation(ErrorCode.FRAME_SIZE_ERROR, "no priority");
      checkDependency(streamId, bytes, from);
      from += 5;
    }
    const endStream = (flags & Flag.END_STREAM) !== 0;
    if ((flags & Flag.END_HEADERS) !== 0) {
      this.#decode(streamId, endStream, bytes, from, to);
      return;
    }
    this.#streamId = streamId;
    this.#endStream = endStream;
    this.#bytes.append(bytes, from, to, 0);
  }

  /** Reads a CONTINUATION frame. */
  goOn(flags: number, bytes: Buffer, start: number, end: number): void {
    const streamId = this.#streamId;
    if (streamId === 0)
      throw new Http2Violation(Http2Error.PROTOCOL_ERROR, "there is no header list to go on with");
    this.#bytes.append(bytes, start, end, 0);
    if (this.#bytes.length > this.#maxBytes)
      throw new Http2Violation(Http2Error.ENHANCE_YOUR_CALM, "a header list is far too large");
    if ((flags & Flag.END_HEADERS) === 0) return;
    this.#streamId = 0;
    const all = this.#bytes.take();
    this.#decode(streamId, this.#endStream, all, 0, all.length);
  }

  #decode(id: number, endStream: boolean, bytes: Buffer, start: number, end: number): void {
    const headers = this.#decoder.decode(bytes, start, end);
    this.#owner.onList(id, endStream, headers, this.#decoder.rules);
  }
}
