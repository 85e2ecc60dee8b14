/** How many tasks run at the end of one turn of the event loop; the others wait for the next turn. */
export const maxTasksPerTick = 16_384;

type Task = () => void;

/**
 * Runs tasks at the end of a turn of the event loop, after all sockets have been read:
 * 1. work, such as handling the messages that arrived, and the work that this adds;
 * 2. flushes, which send the output of the work with one write for each socket;
 * 3. late tasks, such as synchronous disk writes, which would delay the flushes;
 * 4. the work and the flushes that the late tasks added.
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

  /** Counts the turns in which tasks have run. */
  get count(): number {
    return this.#count;
  }

  /**
   * Runs `task` at the end of this turn. Work that is added meanwhile runs in the same turn.
   * `soon`: what other sockets have received would not change the task, so the turn ends right after the
   * current callback, unless other tasks already wait for its end.
   */
  work(task: Task, soon = false): void {
    this.#work.push(task);
    this.#schedule(soon);
  }

  /** Runs `task` after the work of this turn. */
  flush(task: Task): void {
    this.#flushes.push(task);
    this.#schedule();
  }

  /**
   * Runs `task` right after the current callback, for output that need not wait for more; or as
   * `flush` does, if the end of the turn has already begun.
   */
  flushSoon(task: Task): void {
    if (this.#running) this.flush(task);
    else process.nextTick(task);
  }

  /** Runs `task` after the flushes of this turn. Work and flushes that it adds run in the same turn. */
  late(task: Task): void {
    this.#late.push(task);
    this.#schedule();
  }

  #schedule(soon = false): void {
    if (this.#scheduled) return;
    this.#scheduled = true;
    if (soon) process.nextTick(this.#run);
    else setImmediate(this.#run);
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

/** Runs up to `count` tasks in order, including tasks that are added meanwhile; returns how many ran. */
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

/** Throws `error` as an uncaught exception, after the current code has run. */
export function throwLater(error: unknown): void {
  queueMicrotask(() => {
    throw error;
  });
}

/** Shared by the whole process. */
export const turn = new Tick();
