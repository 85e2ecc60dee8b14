import { inBackground } from "./background.js";
import { nextTick, queueMicrotask, setImmediate } from "./timers.js";

/** Maximum number of tasks per event-loop iteration; the rest are deferred to the next one. */
export const maxTasksPerTick = 16_384;

type Task = () => void;

/**
 * Runs tasks at the end of an event-loop iteration (a tick), after all sockets have been read:
 * 1. work, such as handling received messages, including any work that it schedules;
 * 2. flushes, which send the resulting output with one write per socket;
 * 3. late tasks, such as synchronous disk writes, which would otherwise delay the flushes;
 * 4. work and flushes scheduled by the late tasks.
 *
 *     data events ─► work() ─► setImmediate ─► work ... ─► flush ... ─► late ... ─┐
 *                                  ▲             │ too much    ▲                  │ if any
 *                                  └─────────────┘             └── work ... ◄─────┘
 */
export class Tick {
  #work: Task[] = [];
  #flushes: Task[] = [];
  #late: Task[] = [];
  #scheduled = false;
  #running = false;
  #count = 0;

  /** Number of ticks that have run tasks. */
  get count(): number {
    return this.#count;
  }

  /**
   * Runs `task` at the end of this tick. Work scheduled by a task runs in the same tick. Set `soon` if the task does
   * not benefit from batching with input from other sockets: it then runs right after the current callback, unless
   * other tasks are already scheduled.
   */
  work(task: Task, soon = false): void {
    this.#work.push(task);
    this.#schedule(soon);
  }

  /** Runs `task` after this tick's work phase. */
  flush(task: Task): void {
    this.#flushes.push(task);
    this.#schedule();
  }

  /**
   * Runs `task` right after the current callback, for output that needs no batching. Behaves like `flush` if this
   * tick's tasks are already running.
   */
  flushSoon(task: Task): void {
    if (this.#running) this.flush(task);
    else nextTick(task);
  }

  /** Runs `task` after this tick's flushes. Work and flushes that it schedules run in the same tick. */
  late(task: Task): void {
    this.#late.push(task);
    this.#schedule();
  }

  #schedule(soon = false): void {
    if (this.#scheduled) return;
    this.#scheduled = true;
    if (soon) inBackground(() => nextTick(this.#run));
    else inBackground(() => setImmediate(this.#run));
  }

  readonly #run = (): void => {
    this.#running = true;
    this.#count++;
    this.#runRound();
    const late = this.#late;
    if (late.length > 0) {
      this.#late = [];
      runUpTo(late, Infinity);
      this.#runRound();
    }
    this.#running = false;
    this.#scheduled = false;
    if (this.#work.length > 0 || this.#flushes.length > 0 || this.#late.length > 0) {
      this.#schedule();
    }
  };

  #runRound(): void {
    const done = runUpTo(this.#work, maxTasksPerTick);
    this.#work = this.#work.slice(done);
    const flushes = this.#flushes;
    this.#flushes = [];
    runUpTo(flushes, Infinity);
  }
}

/** Runs up to `count` tasks in order, including tasks appended along the way. Returns the number run. */
function runUpTo(tasks: readonly Task[], count: number): number {
  let done = 0;
  while (done < tasks.length && done < count) {
    try {
      tasks[done++]!();
    } catch (error) {
      throwLater(error);
    }
  }
  return done;
}

/** Rethrows `error` asynchronously, as an uncaught exception. */
export function throwLater(error: unknown): void {
  queueMicrotask(() => {
    throw error;
  });
}

/** The process-wide scheduler. */
export const tick = new Tick();
