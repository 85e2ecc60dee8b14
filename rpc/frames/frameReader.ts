import { readVarint, varintIncomplete, type VarintResult } from "../../lib/varint.js";
import { rpcLimits } from "../options.js";
import { replyMark, type FrameHeader, type FrameLimits } from "./frameHeaders.js";
import { Gatherer } from "./gatherer.js";

export interface FrameSink<Header extends FrameHeader> {
  /**
   * Called for each complete frame, whose body is `bytes[start..end)`. `header` is valid only during the call; `bytes`
   * is immutable.
   */
  onFrame(header: Header, bytes: Buffer, start: number, end: number): void;
  /** Called when a frame's body exceeds the limit. The reader skips it without buffering. */
  onOversized(header: Header): void;
  /** Called before a body that spans chunks is buffered. If it returns false, the reader skips the body. */
  admitBody?(header: Header): boolean;
  /** Called on malformed input. The reader stops, because it cannot resynchronize. */
  onGarbage(reason: string): void;
}

const found: VarintResult = { value: 0, next: 0 };

/**
 * Splits a byte stream into frames, regardless of chunk boundaries. A frame contained in one chunk, the common case, is
 * not copied. "Head" means the header plus its length prefix.
 *
 *     head ──── header complete ───► body ──── body complete ───► head
 *       └── body over the limit ────► skip ─── body skipped ────► head
 */
export class FrameReader<Header extends FrameHeader> {
  /** The size of the last header that was decoded. */
  headerBytes = 0;
  readonly #header: Header;
  readonly #limits: FrameLimits;
  readonly #sink: FrameSink<Header>;
  /** Bytes before the length prefix: 1 for replies, which start with `replyMark`. */
  readonly #markBytes: 0 | 1;

  #stage: "head" | "body" | "skip" = "head";
  readonly #head = new Gatherer();
  readonly #body = new Gatherer();
  /** Size of the head, or 0 while it is unknown. */
  #headBytes = 0;
  #skipBytes = 0;
  #paused = false;
  #stopped = false;
  /** Data received while paused. */
  #held: Buffer | null = null;
  #framesRead = 0;

  constructor(header: Header, mark: boolean, limits: FrameLimits, sink: FrameSink<Header>) {
    this.#header = header;
    this.#markBytes = mark ? 1 : 0;
    this.#limits = limits;
    this.#sink = sink;
  }

  /** Number of frames delivered or skipped so far. */
  get framesRead(): number {
    return this.#framesRead;
  }

  /** True while a frame is partially received. */
  get midFrame(): boolean {
    return this.#stage !== "head" || this.#head.length > 0;
  }

  /** Size of the body being received, capped at the limit; 0 between bodies. */
  get frameBytes(): number {
    return this.#stage === "head" ? 0 : Math.min(this.#header.bodySize, this.#limits.maxBodyBytes);
  }

  get paused(): boolean {
    return this.#paused;
  }

  /** Stops delivering frames until `resume`. */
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

  /** Discards all further input. */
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

  /** Consumes the available part of one head or body. Returns the next read offset. */
  #read(chunk: Buffer, position: number): number {
    if (this.#stage === "body") return this.#readBody(chunk, position);
    if (this.#stage === "skip") return this.#skip(chunk, position);
    if (this.#head.length > 0) return this.#gatherHead(chunk, position);
    return this.#readHead(chunk, position);
  }

  /** Fast path: the entire head is in this chunk. */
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

  /** Returns the end offset of the head at `position`, or -1 if its length prefix is incomplete. */
  #findHeadEnd(bytes: Buffer, position: number): number {
    if (this.#markBytes === 1 && bytes[position] !== replyMark) {
      this.#fail("invalid reply: expected a leading zero byte");
      return -1;
    }
    readVarint(bytes, position + this.#markBytes, bytes.length, found);
    if (found.value >= 0 && found.value <= this.#limits.maxHeaderBytes) {
      return found.next + found.value;
    }
    if (found.value !== varintIncomplete) {
      this.#fail(`header exceeds ${this.#limits.maxHeaderBytes} bytes`);
    }
    return -1;
  }

  /** Continues a head that started in an earlier chunk. */
  #gatherHead(chunk: Buffer, position: number): number {
    // Read byte by byte until the length is known, to avoid consuming part of the body.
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

  /** Parses the header in `bytes[start..end)` and starts reading the body at `position` in `chunk`. */
  #enterBody(bytes: Buffer, start: number, end: number, chunk: Buffer, position: number): number {
    if (!this.#header.decode(bytes, start, end)) {
      this.#fail(`header is malformed or has over ${rpcLimits.maxHeaderEntries} entries`);
      return chunk.length;
    }
    this.headerBytes = end - start;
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
    this.#stage = this.#sink.admitBody?.(this.#header) === false ? "skip" : "body";
    this.#skipBytes = bodySize;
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
