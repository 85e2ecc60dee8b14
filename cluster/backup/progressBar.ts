/** Reports the progress of a long operation: a progress bar on a TTY, periodic lines otherwise. */

import { formatBytes } from "../../lib/bytes.js";
import type { StorageFs } from "../../lib/files/storageFs.js";
import { Interrupted, type DataContext } from "./dataContext.js";

const intervalMsOnTty = 100;
const intervalMsElsewhere = 5_000;
const barColumns = 24;

export class ProgressBar {
  readonly #context: DataContext;
  readonly #label: string;
  readonly #total: number;
  readonly #startedAt: number;
  #nextAt: number;
  #done = 0;
  #isShown = false;

  /**
   * @param label the name of the operation, such as "verify" or "export".
   * @param total the number of bytes to process.
   */
  constructor(context: DataContext, label: string, total: number) {
    this.#context = context;
    this.#label = label;
    this.#total = total;
    this.#startedAt = context.now();
    this.#nextAt = this.#startedAt + this.#interval;
  }

  /** Wraps `fs` to count the bytes read. After Ctrl-C, reads throw `Interrupted`. */
  watch(fs: StorageFs): StorageFs {
    return {
      ...fs,
      open: async (path, mode) => {
        const file = await fs.open(path, mode);
        const read = file.read.bind(file);
        file.read = async (into, position) => {
          const bytes = await read(into, position);
          this.advance(bytes);
          return bytes;
        };
        return file;
      },
    };
  }

  /** Adds `amount` bytes to the progress. @throws Interrupted after Ctrl-C. */
  advance(amount: number): void {
    if (this.#context.signal.aborted) throw new Interrupted();
    this.#done += amount;
    const now = this.#context.now();
    if (now < this.#nextAt) return;
    this.#nextAt = now + this.#interval;
    this.#isShown = true;
    const line = this.#line((now - this.#startedAt) / 1000);
    this.#context.writeErr(this.#context.stderrIsTty ? `\r${line}\x1b[K` : `${line}\n`);
  }

  /** Removes the bar from the terminal. */
  clear(): void {
    if (this.#isShown && this.#context.stderrIsTty) this.#context.writeErr("\r\x1b[K");
    this.#isShown = false;
  }

  get #interval(): number {
    return this.#context.stderrIsTty ? intervalMsOnTty : intervalMsElsewhere;
  }

  #line(seconds: number): string {
    const part = this.#total === 0 ? 1 : Math.min(1, this.#done / this.#total);
    const full = Math.round(part * barColumns);
    const bar = this.#context.stderrIsTty
      ? ` [${"#".repeat(full)}${" ".repeat(barColumns - full)}]`
      : "";
    const percent = `${Math.floor(part * 100)}%`.padStart(5);
    const amount = `${formatBytes(this.#done)} of ${formatBytes(this.#total)}`;
    return `${this.#label}${bar}${percent}  ${amount}, ${formatBytes(this.#done / seconds)}/s`;
  }
}
