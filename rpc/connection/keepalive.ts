import { PacedTasks } from "./pacedTasks.js";

/** Keepalive checks per tick when many are due at once. */
export const pacedTasksPerTick = 64;

export interface KeepaliveOwner {
  /** Whether the peer is known to answer pings. */
  readonly canPing: boolean;
  /**
   * Whether silence means that the peer is gone. False while this side does not read, and while
   * output in front of the ping is still on its way.
   */
  readonly canJudge: boolean;
  ping(): void;
  /** The peer did not answer a ping in time. */
  onDead(silentMs: number): void;
}

/**
 * Finds a peer that vanished without a FIN: its machine lost power, a cable was cut, or a firewall
 * forgot the connection. The cost is one timer, and one time stamp for each chunk that arrives.
 *
 *     silent for `idleMs` ── ping ──► silent for `timeoutMs` more ──► dead
 *            ▲                                   │
 *            └────────── anything at all ────────┘
 */
export class Keepalive {
  readonly #owner: KeepaliveOwner;
  readonly #idleMs: number;
  readonly #timeoutMs: number;
  #timer: NodeJS.Timeout | null = null;
  #stopped = false;
  #heardAt = performance.now();
  /** 0 while no ping is unanswered. */
  #pingedAt = 0;

  /** `idleMs` 0: never ping. */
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

  /** To be called whenever data arrives. */
  heard(): void {
    this.#heardAt = performance.now();
  }

  silentMs(now: number): number {
    return now - this.#heardAt;
  }

  #wait(ms: number): void {
    if (this.#stopped) return;
    // Rounded up: a timer that fires early would find nothing and fire again.
    this.#timer = setTimeout(this.#look, Math.max(1, Math.ceil(ms)));
    // A running call keeps the process alive by its socket; the timer must not.
    this.#timer.unref();
  }

  readonly #look = (): void => {
    // After this process was stopped for a while, its timers fire before its sockets are read. The
    // queue runs after the sockets, so that data which arrived meanwhile counts.
    checks.run(this.#checkUnlessStopped);
  };

  readonly #checkUnlessStopped = (): void => {
    if (!this.#stopped) this.#check(performance.now());
  };

  #check(now: number): void {
    if (this.#pingedAt > 0 && this.#heardAt < this.#pingedAt) {
      if (this.#owner.canJudge) {
        this.#stopped = true;
        this.#owner.onDead(now - this.#heardAt);
        return;
      }
      // Start over, as if the peer had just sent something.
      this.#heardAt = now;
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

/** The checks of all connections of this process. */
const checks = new PacedTasks(pacedTasksPerTick, "oldest first");
