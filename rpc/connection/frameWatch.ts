import { maxTransferMs } from "../options.js";

/** What a `FrameWatch` asks a `FrameReader`. */
export interface FrameProgress {
  readonly framesRead: number;
  readonly midFrame: boolean;
  /** The size of the frame's body, but at most the limit; 0 until the header has arrived. */
  readonly frameBytes: number;
  readonly paused: boolean;
}

/**
 * The timer fires this many times within the timeout. After a long pause of this process it fires
 * only once, so the rest of the frame, which waits in the socket, is read in time.
 */
const checksPerTimeout = 4;

/**
 * Tells when a frame stays incomplete for too long: a peer that sends one byte a minute would
 * otherwise hold memory for ever. A frame may take `timeoutMs`, and in addition the time that its
 * bytes need on the slowest supported link. There is one timer, and only while a frame is
 * incomplete.
 */
export class FrameWatch {
  readonly #reader: FrameProgress;
  readonly #timeoutMs: number;
  readonly #onStuck: () => void;
  #timer: NodeJS.Timeout | null = null;
  #framesRead = 0;
  #stuckChecks = 0;

  constructor(reader: FrameProgress, timeoutMs: number, onStuck: () => void) {
    this.#reader = reader;
    this.#timeoutMs = timeoutMs;
    this.#onStuck = onStuck;
  }

  /** To be called after each chunk. */
  onChunk(): void {
    if (this.#timer !== null || !this.#reader.midFrame) return;
    this.#stuckChecks = 0;
    this.#wait();
  }

  stop(): void {
    if (this.#timer !== null) clearTimeout(this.#timer);
    this.#timer = null;
  }

  #wait(): void {
    this.#framesRead = this.#reader.framesRead;
    this.#timer = setTimeout(this.#check, Math.max(1, this.#timeoutMs / checksPerTimeout));
    this.#timer.unref();
  }

  readonly #check = (): void => {
    this.#timer = null;
    const { midFrame, paused, framesRead, frameBytes } = this.#reader;
    if (!midFrame) return;
    const stuck = framesRead === this.#framesRead && !paused;
    this.#stuckChecks = stuck ? this.#stuckChecks + 1 : 0;
    const maxChecks = checksPerTimeout * (1 + maxTransferMs(frameBytes) / this.#timeoutMs);
    if (this.#stuckChecks < maxChecks) this.#wait();
    else this.#onStuck();
  };
}
