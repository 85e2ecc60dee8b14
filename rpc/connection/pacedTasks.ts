import { Fifo } from "./fifo.js";

type Task = () => void;

/**
 * Runs a limited number of tasks per event-loop iteration, after I/O. Thousands of connections opened together also
 * ping together, which would otherwise block the event loop.
 */
export class PacedTasks {
  readonly #tasks = new Fifo<Task>();
  readonly #perTurn: number;
  readonly #newestFirst: boolean;
  #scheduled = false;

  constructor(perTurn: number, order: "oldest first" | "newest first") {
    this.#perTurn = perTurn;
    this.#newestFirst = order === "newest first";
  }

  run(task: Task): void {
    this.#tasks.push(task);
    this.#schedule();
  }

  #schedule(): void {
    if (this.#scheduled) return;
    this.#scheduled = true;
    setImmediate(this.#turn);
  }

  readonly #turn = (): void => {
    this.#scheduled = false;
    for (let left = this.#perTurn; left > 0; left--) {
      const task = this.#newestFirst ? this.#tasks.pop() : this.#tasks.shift();
      task?.();
    }
    if (this.#tasks.length > 0) this.#schedule();
  };
}
