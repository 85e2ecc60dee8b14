import { Gatherer } from "../frames/gatherer.js";
import { Http2Error } from "../http/transport.js";
import { maxFrameBytes, frameHeaderBytes, Http2Violation } from "./frames.js";

/** The client connection preface (RFC 9113, section 3.4). */
const preface = Buffer.from("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", "latin1");

export interface Http2FrameSink {
  /** `bytes[start..end)` is the frame payload. The buffer is immutable. */
  onFrame(
    type: number,
    flags: number,
    streamId: number,
    bytes: Buffer,
    start: number,
    end: number,
  ): void;
}

/** Splits a connection's input into frames. Only frames that span chunks are copied. */
export class FrameSplitter {
  readonly #sink: Http2FrameSink;
  readonly #partial = new Gatherer();
  #prefaceSeen = false;

  constructor(sink: Http2FrameSink) {
    this.#sink = sink;
  }

  get midFrame(): boolean {
    return this.#partial.length > 0;
  }

  /**
   * Reads frames until `canContinue` returns false. Returns the rest of `chunk`, if any, which must be pushed next.
   * @throws Http2Violation, or whatever the sink throws. The splitter is unusable afterwards.
   */
  push(chunk: Buffer, canContinue: () => boolean): Buffer | null {
    let at = this.#prefaceSeen ? 0 : this.#readPreface(chunk);
    while (at < chunk.length && this.#partial.length > 0) at = this.#complete(chunk, at);
    let end = this.#endOfFrame(chunk, at);
    while (end <= chunk.length) {
      this.#read(chunk, at, end);
      if (end < chunk.length && !canContinue()) return chunk.subarray(end);
      at = end;
      end = this.#endOfFrame(chunk, at);
    }
    if (at < chunk.length) this.#partial.append(chunk, at, chunk.length, end - at);
    return null;
  }

  /** Appends to the partial frame from `chunk`, starting at `at`. Returns the next read offset. */
  #complete(chunk: Buffer, at: number): number {
    const { length } = this.#partial;
    const missing = this.#endOfFrame(this.#partial.view(), 0) - length;
    const isHeader = length < frameHeaderBytes;
    const taken = Math.min(chunk.length, at + missing);
    this.#partial.append(chunk, at, taken, isHeader ? 0 : length + missing);
    if (taken < at + missing) return taken;
    // A complete header may also complete the frame, if its payload is empty.
    if (this.#endOfFrame(this.#partial.view(), 0) > this.#partial.length) return taken;
    const frame = this.#partial.take();
    this.#read(frame, 0, frame.length);
    return taken;
  }

  /** Returns the end offset of the frame at `at`, or of its header if the header is incomplete. */
  #endOfFrame(bytes: Buffer, at: number): number {
    if (bytes.length - at < frameHeaderBytes) return at + frameHeaderBytes;
    const length = (bytes[at]! << 16) | (bytes[at + 1]! << 8) | bytes[at + 2]!;
    if (length > maxFrameBytes)
      throw new Http2Violation(Http2Error.FRAME_SIZE_ERROR, `oversized frame of ${length} bytes`);
    return at + frameHeaderBytes + length;
  }

  #read(bytes: Buffer, at: number, end: number): void {
    const streamId = bytes.readUInt32BE(at + 5) & 0x7fff_ffff;
    const start = at + frameHeaderBytes;
    this.#sink.onFrame(bytes[at + 3]!, bytes[at + 4]!, streamId, bytes, start, end);
  }

  /** Returns how many bytes of `chunk` belong to the preface. */
  #readPreface(chunk: Buffer): number {
    const { length } = this.#partial;
    const taken = Math.min(chunk.length, preface.length - length);
    if (preface.compare(chunk, 0, taken, length, length + taken) !== 0)
      throw new Http2Violation(Http2Error.PROTOCOL_ERROR, "invalid connection preface");
    this.#partial.append(chunk, 0, taken, 0);
    if (this.#partial.length === preface.length) {
      this.#partial.take();
      this.#prefaceSeen = true;
    }
    return taken;
  }
}
