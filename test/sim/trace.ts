/** Number of recent events that a failed run prints. */
const maxKeptEvents = 200;

type Part = number | string | boolean;

/** Keeps a hash of all events and the most recent events in full. Equal hashes indicate identical runs. */
export class Trace {
  #state = 0x811c9dc5;
  #events = 0;
  readonly #kept: (readonly Part[])[] = [];
  readonly #print: boolean;

  /** @param print writes every event to stderr as it happens. */
  constructor(print = false) {
    this.#print = print;
  }

  add(...event: Part[]): void {
    for (const part of event) this.#mix(part);
    this.#kept[this.#events % maxKeptEvents] = event;
    this.#events++;
    if (this.#print) console.error(format(event));
  }

  get hash(): string {
    return (this.#state >>> 0).toString(16).padStart(8, "0");
  }

  get length(): number {
    return this.#events;
  }

  /** Formats the most recent events, one per line, oldest first. */
  tail(): string {
    const oldest = this.#events % maxKeptEvents;
    return [...this.#kept.slice(oldest), ...this.#kept.slice(0, oldest)].map(format).join("\n");
  }

  /** FNV-1a. Numbers are hashed to three decimal places. */
  #mix(part: Part): void {
    if (typeof part === "string") {
      for (let at = 0; at < part.length; at++) this.#mixWord(part.charCodeAt(at));
      return;
    }
    const scaled = Math.round(Number(part) * 1000);
    this.#mixWord(scaled | 0);
    this.#mixWord((scaled / 0x1_0000_0000) | 0);
  }

  #mixWord(word: number): void {
    this.#state = Math.imul(this.#state ^ word, 0x01000193);
    this.#state ^= this.#state >>> 15;
  }
}

function format(event: readonly Part[]): string {
  return event
    .map((part) => (typeof part === "number" && !Number.isInteger(part) ? part.toFixed(3) : part))
    .join(" ");
}
