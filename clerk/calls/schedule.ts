import type { Call } from "./call.js";
import { type ClerkEnvironment, type Timer, maxTimerMs } from "../../lib/environment.js";

/** Maximum number of due calls handled per event-loop iteration. */
const maxDuePerTick = 1_000;
/** The timer interval grows by 1 ms for every `callsPerMs` pending calls, which bounds the scanning overhead. */
const callsPerMs = 5_000;

/**
 * Tracks all pending calls with a single timer. Most calls settle long before they are due, so they are stored unsorted
 * for O(1) insertion and removal, and scanned when the timer fires. Removing a call does not rearm the timer, so it may
 * fire early.
 */
export class Schedule {
  readonly #environment: ClerkEnvironment;
  readonly #onDue: (call: Call, now: number) => void;
  /** Each call stores its own index in this array. */
  readonly #calls: Call[] = [];
  #armedFor = Infinity;
  #timer: Timer | null = null;

  /** `onDue` must remove or reschedule the call. */
  constructor(environment: ClerkEnvironment, onDue: (call: Call, now: number) => void) {
    this.#environment = environment;
    this.#onDue = onDue;
  }

  get first(): Call | undefined {
    return this.#calls[0];
  }

  /** Returns a copy, so that calls can be removed during iteration. */
  calls(): readonly Call[] {
    return this.#calls.slice();
  }

  some(holds: (call: Call) => boolean): boolean {
    return this.#calls.some(holds);
  }

  add(call: Call): void {
    if (this.#calls.length === 0) this.#timer?.setRef?.(true);
    call.scheduleIndex = this.#calls.length;
    this.#calls.push(call);
    call.dueAt = call.deadline;
    this.#arm(call.dueAt);
  }

  /** Schedules the call for `time` or its deadline, whichever is earlier. */
  wakeAt(call: Call, time: number): void {
    call.dueAt = Math.min(time, call.deadline);
    this.#arm(call.dueAt);
  }

  /** Undoes `wakeAt`: the call is due at its deadline again. */
  cancelWake(call: Call): void {
    call.dueAt = call.deadline;
  }

  remove(call: Call): void {
    const last = this.#calls.pop()!;
    if (last !== call) {
      this.#calls[call.scheduleIndex] = last;
      last.scheduleIndex = call.scheduleIndex;
    }
    call.scheduleIndex = -1;
    // Keep the timer for the next call, but unref it so that an idle Clerk does not keep the process alive.
    if (this.#calls.length === 0) this.#timer?.setRef?.(false);
  }

  stop(): void {
    this.#timer?.();
    this.#timer = null;
    this.#armedFor = Infinity;
  }

  #arm(dueAt: number): void {
    if (dueAt >= this.#armedFor) return;
    this.stop();
    this.#armedFor = dueAt;
    const wait = Math.max(1, Math.ceil(dueAt - this.#environment.now()));
    const ms = Math.max(wait, Math.floor(this.#calls.length / callsPerMs));
    this.#timer = this.#environment.setTimer(Math.min(maxTimerMs, ms), () => this.#onTimer());
  }

  #onTimer(): void {
    this.#timer = null;
    this.#armedFor = Infinity;
    const now = this.#environment.now();
    const due = this.#calls.filter(({ dueAt }) => dueAt <= now);
    due.sort((a, b) => a.dueAt - b.dueAt);
    for (const call of due.slice(0, maxDuePerTick)) {
      // Handling an earlier call may have settled this one.
      if (call.scheduleIndex !== -1 && call.dueAt <= now) this.#onDue(call, now);
    }
    let next = Infinity;
    for (const { dueAt } of this.#calls) next = Math.min(next, dueAt);
    this.#arm(next);
  }
}
