import type { Terminal } from "../commandLine.js";

const intervalMs = 100;

/** Shows the progress of a stream, whose total is unknown, on one line of a terminal. */
export class StatusLine {
  readonly #terminal: Terminal;
  readonly #isWanted: boolean;
  #shownAtMs = -Infinity;

  constructor(terminal: Terminal, isWanted = true) {
    this.#terminal = terminal;
    this.#isWanted = isWanted && terminal.stderrIsTty;
  }

  show(text: string): void {
    const nowMs = performance.now();
    if (!this.#isWanted || nowMs < this.#shownAtMs + intervalMs) return;
    this.#shownAtMs = nowMs;
    this.#terminal.writeErr(`\r${text}\x1b[K`);
  }

  clear(): void {
    if (this.#shownAtMs > -Infinity) this.#terminal.writeErr("\r\x1b[K");
    this.#shownAtMs = -Infinity;
  }
}
