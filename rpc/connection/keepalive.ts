import { clearTimeout, performance, setTimeout } from "../../lib/timers.js";
import { scheduler } from "./threadScheduler.js";

/** Estimated cost of sending a ping. Thousands of connections that were opened together also ping together. */
const pingCostMs = 1 / 16;

export interface KeepaliveOwner {
  /** True if the peer is known to support pings. */
  readonly canPing: boolean;
  /**
   * True if a missing pong implies a dead peer. False while reading is paused, or while output queued ahead of the ping
   * is still in transit.
   */
  readonly canDetectTimeout: boolean;
  ping(): void;
  /** Called when a ping times out. */
  onDead(silentMs: number): void;
}

/**
 * Detects a peer that disappeared without a FIN, for example after a power loss, a link failure or an expired firewall
 * entry. Costs one timer, and one timestamp per received chunk.
 *
 *     silent for `idleMs` ── ping ──► silent for `timeoutMs` more ──► dead
 *            ▲                                   │
 *            └───────────── any data ────────────┘
 */
export class Keepalive {
  readonly #owner: KeepaliveOwner;
  readonly #idleMs: number;
  readonly #timeoutMs: number;
  #timer: NodeJS.Timeout | null = null;
  #stopped = false;
  #lastActivityAt = performance.now();
  /** Send time of the outstanding ping, or 0. */
  #pingedAt = 0;

  /** An `idleMs` of 0 disables pings. */
  constructor(owner: KeepaliveOwner, idleMs: number, timeoutMs: number) {
    this.#owner = owner;
    this.#idleMs = idleMs;
    this.#timeoutMs = timeoutMs;
  }

  start(): void {
    if (this.#idleMs > 0 && this.#timer === null) this.#wait(this.#idleMs);
  }

  stop(): void {
    this.#stopped = true;
    if (this.#timer !== null) clearTimeout(this.#timer);
  }

  /** Call whenever data arrives. */
  recordActivity(): void {
    this.#lastActivityAt = performance.now();
  }

  silentMs(now: number): number {
    return now - this.#lastActivityAt;
  }

  #wait(ms: number): void {
    if (this.#stopped) return;
    // Round up, or the timer could fire early and need rearming.
    this.#timer = setTimeout(this.#onTimer, Math.max(1, Math.ceil(ms)));
    // An in-flight call's socket keeps the process alive; the timer must not.
    this.#timer.unref();
  }

  readonly #onTimer = (): void => {
    // After a process pause, timers fire before sockets are read. Defer the check until after I/O, so that data
    // received during the pause counts.
    scheduler.defer(this.#checkUnlessStopped, Keepalive, pingCostMs);
  };

  readonly #checkUnlessStopped = (): void => {
    if (!this.#stopped) this.#check(performance.now());
  };

  #check(now: number): void {
    if (this.#pingedAt > 0 && this.#lastActivityAt < this.#pingedAt) {
      if (this.#owner.canDetectTimeout) {
        this.#stopped = true;
        this.#owner.onDead(now - this.#lastActivityAt);
        return;
      }
      // Restart the idle period, as if data had just arrived.
      this.#lastActivityAt = now;
    }
    this.#pingedAt = 0;
    const silentMs = this.silentMs(now);
    if (silentMs < this.#idleMs) this.#wait(this.#idleMs - silentMs);
    else if (this.#owner.canPing) this.#ping(now);
    else this.#wait(this.#idleMs);
  }

  #ping(now: number): void {
    this.#pingedAt = now;
    this.#owner.ping();
    this.#wait(this.#timeoutMs);
  }
}
