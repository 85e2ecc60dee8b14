import { Fifo } from "./fifo.js";

type Task = () => void;

/**
 * Runs a limited number of tasks per event-loop iteration, after I/O. Thousands of connections opened together also
 * ping together, which would otherwise block the event loop.
 */
export class PacedTasks {
  readonly #tasks = new Fifo<Task>();
  readonly #perTick: number;
  readonly #newestFirst: boolean;
  #scheduled = false;

  constructor(perTick: number, order: "oldest first" | "newest first") {
    this.#perTick = perTick;
    this.#newestFirst = order === "newest first";
  }

  run(task: Task): void {
    this.#tasks.push(task);
    this.#schedule();
  }

  #schedule(): void {
    if (this.#scheduled) return;
    this.#scheduled = true;
    setImmediate(this.#runBatch);
  }

  readonly #runBatch = (): void => {
    this.#scheduled = false;
    for (let left = this.#perTick; left > 0; left--) {
      const task = this.#newestFirst ? this.#tasks.pop() : this.#tasks.shift();
      task?.();
    }
    if (this.#tasks.length > 0) this.#schedule();
  };
}
