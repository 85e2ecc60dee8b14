import { rpcLimits } from "../options.js";
import { replyMark, type FrameHeader, type FrameLimits } from "./frameHeaders.js";
import { Gatherer } from "./gatherer.js";
import { readVarint, varintIncomplete, type VarintResult } from "../../lib/varint.js";

export interface FrameSink<Header extends FrameHeader> {
  /**
   * A whole frame has arrived; its body is `bytes[start..end)`. `header` is valid during this call
   * only, but `bytes` never changes.
   */
  onFrame(header: Header, bytes: Buffer, start: number, end: number): void;
  /** The body of a frame is over the limit. The reader skips it without keeping it in memory. */
  onOversized(header: Header): void;
  /** The data is no valid frame. The reader stops: it can't tell where the next one begins. */
  onGarbage(reason: string): void;
}

const found: VarintResult = { value: 0, next: 0 };

/**
 * Splits the data of a connection into frames, however it is divided into chunks. A frame that lies
 * in one chunk, as most do, is not copied. "Head" is the header with its length in front.
 *
 *     head ──── header complete ───► body ──── body complete ───► head
 *       └── body over the limit ────► skip ── body has passed ──► head
 */
export class FrameReader<Header extends FrameHeader> {
  readonly #header: Header;
  readonly #limits: FrameLimits;
  readonly #sink: FrameSink<Header>;
  /** Bytes before the header's length: 1 for replies, which begin with `replyMark`. */
  readonly #markBytes: 0 | 1;

  #stage: "head" | "body" | "skip" = "head";
  readonly #head = new Gatherer();
  readonly #body = new Gatherer();
  /** Size of the head, or 0 while it is unknown. */
  #headBytes = 0;
  #skipBytes = 0;
  #paused = false;
  #stopped = false;
  /** Data that arrived during a pause. */
  #held: Buffer | null = null;
  #framesRead = 0;

  constructor(header: Header, mark: boolean, limits: FrameLimits, sink: FrameSink<Header>) {
    this.#header = header;
    this.#markBytes = mark ? 1 : 0;
    this.#limits = limits;
    this.#sink = sink;
  }

  /** Frames that were passed on or skipped so far. */
  get framesRead(): number {
    return this.#framesRead;
  }

  /** Whether a frame has arrived in part. */
  get midFrame(): boolean {
    return this.#stage !== "head" || this.#head.length > 0;
  }

  /** The size of the body that is arriving, but at most the limit; 0 between bodies. */
  get frameBytes(): number {
    return this.#stage === "head" ? 0 : Math.min(this.#header.bodySize, this.#limits.maxBodyBytes);
  }

  get paused(): boolean {
    return this.#paused;
  }

  /** Passes on no more frames until `resume`. */
  pause(): void {
    this.#paused = true;
  }

  resume(): void {
    this.#paused = false;
    const held = this.#held;
    if (held === null) return;
    this.#held = null;
    this.push(held);
  }

  /** Drops all data from now on. */
  stop(): void {
    this.#stopped = true;
    this.#held = null;
    this.#head.take();
    this.#body.take();
  }

  push(chunk: Buffer): void {
    let position = 0;
    while (position < chunk.length && !this.#stopped) {
      if (this.#paused) {
        this.#hold(position === 0 ? chunk : chunk.subarray(position));
        return;
      }
      position = this.#read(chunk, position);
    }
  }

  #hold(rest: Buffer): void {
    this.#held = this.#held === null ? rest : Buffer.concat([this.#held, rest]);
  }

  /** Reads as much of one head or body as has arrived; returns where to read on. */
  #read(chunk: Buffer, position: number): number {
    if (this.#stage === "body") return this.#readBody(chunk, position);
    if (this.#stage === "skip") return this.#skip(chunk, position);
    if (this.#head.length > 0) return this.#gatherHead(chunk, position);
    return this.#readHead(chunk, position);
  }

  /** The usual case: the head lies in this chunk as a whole. */
  #readHead(chunk: Buffer, position: number): number {
    const headEnd = this.#findHeadEnd(chunk, position);
    if (this.#stopped) return chunk.length;
    if (headEnd < 0 || headEnd > chunk.length) {
      this.#headBytes = headEnd < 0 ? 0 : headEnd - position;
      this.#head.append(chunk, position, chunk.length, this.#headBytes);
      return chunk.length;
    }
    return this.#enterBody(chunk, found.next, headEnd, chunk, headEnd);
  }

  /** Returns where the head at `position` ends, or -1 while its length is incomplete. */
  #findHeadEnd(bytes: Buffer, position: number): number {
    if (this.#markBytes === 1 && bytes[position] !== replyMark) {
      this.#fail("a reply does not begin with a zero byte");
      return -1;
    }
    readVarint(bytes, position + this.#markBytes, bytes.length, found);
    if (found.value >= 0 && found.value <= this.#limits.maxHeaderBytes) {
      return found.next + found.value;
    }
    if (found.value !== varintIncomplete) {
      this.#fail(`a header is larger than ${this.#limits.maxHeaderBytes} bytes`);
    }
    return -1;
  }

  /** The head began in an earlier chunk. */
  #gatherHead(chunk: Buffer, position: number): number {
    // Byte by byte until the length is known, so that no byte of the body is taken.
    const missing = this.#headBytes === 0 ? 1 : this.#headBytes - this.#head.length;
    const end = Math.min(position + missing, chunk.length);
    this.#head.append(chunk, position, end, this.#headBytes);
    const head = this.#head.view();
    const headEnd = this.#findHeadEnd(head, 0);
    if (this.#stopped) return chunk.length;
    this.#headBytes = Math.max(headEnd, 0);
    if (headEnd !== head.length) return end;
    return this.#enterBody(this.#head.take(), found.next, headEnd, chunk, end);
  }

  /** The header is `bytes[start..end)`; the body begins at `position` of `chunk`. */
  #enterBody(bytes: Buffer, start: number, end: number, chunk: Buffer, position: number): number {
    if (!this.#header.decode(bytes, start, end)) {
      this.#fail(`a header can't be decoded, or has over ${rpcLimits.maxHeaderEntries} entries`);
      return chunk.length;
    }
    const { bodySize } = this.#header;
    if (bodySize > this.#limits.maxBodyBytes) {
      this.#stage = "skip";
      this.#skipBytes = bodySize;
      this.#sink.onOversized(this.#header);
      return position;
    }
    const bodyEnd = position + bodySize;
    if (bodyEnd <= chunk.length) {
      this.#framesRead++;
      this.#sink.onFrame(this.#header, chunk, position, bodyEnd);
      return bodyEnd;
    }
    this.#stage = "body";
    return position;
  }

  #readBody(chunk: Buffer, position: number): number {
    const { bodySize } = this.#header;
    const end = Math.min(position + bodySize - this.#body.length, chunk.length);
    this.#body.append(chunk, position, end, bodySize);
    if (this.#body.length === bodySize) {
      this.#stage = "head";
      this.#framesRead++;
      this.#sink.onFrame(this.#header, this.#body.take(), 0, bodySize);
    }
    return end;
  }

  #skip(chunk: Buffer, position: number): number {
    const end = Math.min(position + this.#skipBytes, chunk.length);
    this.#skipBytes -= end - position;
    if (this.#skipBytes === 0) {
      this.#stage = "head";
      this.#framesRead++;
    }
    return end;
  }

  #fail(reason: string): void {
    this.stop();
    this.#sink.onGarbage(reason);
  }
}
