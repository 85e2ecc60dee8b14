import { clearTimeout, setTimeout } from "../../lib/timers.js";
import { maxTransferMs } from "../options.js";

/** The reader state that a `FrameWatch` polls. */
export interface FrameProgress {
  readonly framesRead: number;
  readonly midFrame: boolean;
  /** Body size of the current frame, capped at the limit; 0 until its header has arrived. */
  readonly frameBytes: number;
  readonly paused: boolean;
}

/** Timer checks per timeout. A long process pause counts as one check, so it cannot cause a false timeout. */
const checksPerTimeout = 4;

/**
 * Detects frames that stay incomplete for too long; otherwise a peer sending one byte a minute could hold memory
 * indefinitely. A frame is allowed `timeoutMs` plus its transfer time on the slowest supported link. The timer runs
 * only while a frame is incomplete.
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

  /** Call after each received chunk. */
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
