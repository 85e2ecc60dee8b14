import { allocatePages } from "../../lib/systemMemory.js";

/**
 * A ring buffer with one fixed-size record per change to the store, in pages of 4096 records:
 *
 *     event    | f64 revision | f64 total cost of earlier events |
 *              | i32 block before | i32 block now | i32 cost |
 *
 * Event numbers increase monotonically. Pages are addressed by the low bits of the number, so the 30-bit ID from
 * `toEventId` identifies an event for as long as it is in the buffer.
 */
const pageShift = 12;
const eventsPerPage = 1 << pageShift;
const pageMask = eventsPerPage - 1;
const revisionField = 0;
const totalField = 1;
const doublesPerEvent = 2;
const beforeField = 0;
const nowField = 1;
const costField = 2;
const intsPerEvent = 3;
const eventBytes = 8 * doublesPerEvent + 4 * intsPerEvent;
const idMask = (1 << 30) - 1;
/**
 * Event numbers start just below 2^32, so that 32-bit overflow and ID wraparound bugs surface immediately instead of
 * after hours of uptime.
 */
const firstEvent = 2 ** 32 - eventsPerPage;
/** The total cost wraps around before it loses precision. It starts just below this limit, to expose wraparound bugs. */
const totalModulus = 2 ** 52;

interface Page {
  readonly doubles: Float64Array;
  readonly ints: Int32Array;
}

export class EventRing {
  /** Event n is stored in page `(n / 4096) % pages.length`. The length is a power of two. Unused pages are null. */
  #pages: (Page | null)[] = [null];
  /** The page that was emptied last, kept for reuse. */
  #sparePage: Page | null = null;
  #total = totalModulus - 1000;
  #begin = firstEvent;
  #end = firstEvent;

  /** The number of the oldest event. */
  get begin(): number {
    return this.#begin;
  }

  /** The number that will be assigned to the next event. */
  get end(): number {
    return this.#end;
  }

  get memoryBytes(): number {
    const pages = [...this.#pages, this.#sparePage].filter((page) => page !== null);
    return pages.length * eventsPerPage * eventBytes;
  }

  push(revision: number, cost: number, before: number, now: number): number {
    const event = this.#end;
    if ((event & pageMask) === 0) this.#openPage();
    const { doubles, ints } = this.#getPage(event);
    doubles[doubleIndexOf(event) + revisionField] = revision;
    doubles[doubleIndexOf(event) + totalField] = this.#total;
    const at = indexOf(event);
    ints[at + costField] = cost;
    ints[at + beforeField] = before;
    ints[at + nowField] = now;
    this.#total += cost;
    if (this.#total >= totalModulus) this.#total -= totalModulus;
    this.#end++;
    return event;
  }

  /** Removes the oldest event. */
  shift(): void {
    if ((++this.#begin & pageMask) !== 0) return;
    const index = this.#getPageIndex(this.#begin - 1);
    this.#sparePage = this.#pages[index]!;
    this.#pages[index] = null;
  }

  revision(event: number): number {
    return this.#getPage(event).doubles[doubleIndexOf(event) + revisionField]!;
  }

  cost(event: number): number {
    return this.#getPage(event).ints[indexOf(event) + costField]!;
  }

  /** Returns the total cost of `event` and all later events. `event` may be `end`. */
  costFrom(event: number): number {
    if (event === this.#end) return 0;
    const cost = this.#total - this.#getPage(event).doubles[doubleIndexOf(event) + totalField]!;
    return cost < 0 ? cost + totalModulus : cost;
  }

  /** Returns the block of the version that the event replaced. */
  before(event: number): number {
    return this.#getPage(event).ints[indexOf(event) + beforeField]!;
  }

  setBefore(event: number, block: number): void {
    this.#getPage(event).ints[indexOf(event) + beforeField] = block;
  }

  /** Returns the block of the version that the event created. */
  now(event: number): number {
    return this.#getPage(event).ints[indexOf(event) + nowField]!;
  }

  setNow(event: number, block: number): void {
    this.#getPage(event).ints[indexOf(event) + nowField] = block;
  }

  /** Resolves an ID to its event number, or null if the event is older than `from`. */
  find(id: number, from: number): number | null {
    const event = from + ((id - toEventId(from)) & idMask);
    return event < this.#end ? event : null;
  }

  #getPage(event: number): Page {
    return this.#pages[this.#getPageIndex(event)]!;
  }

  #getPageIndex(event: number): number {
    return (event >>> pageShift) & (this.#pages.length - 1);
  }

  /** Advances to the next page, reusing it if possible and growing the ring if it is full. */
  #openPage(): void {
    const firstPage = Math.floor(this.#begin / eventsPerPage);
    const pageCount = this.#end / eventsPerPage - firstPage;
    if (pageCount === this.#pages.length) this.#grow(firstPage);
    this.#pages[this.#getPageIndex(this.#end)] = this.#sparePage ?? newPage();
    this.#sparePage = null;
  }

  #grow(firstPage: number): void {
    const old = this.#pages;
    this.#pages = Array.from({ length: 2 * old.length }, () => null);
    for (let page = firstPage; page < firstPage + old.length; page++) {
      this.#pages[page & (this.#pages.length - 1)] = old[page & (old.length - 1)]!;
    }
  }
}

export function toEventId(event: number): number {
  return event & idMask;
}

function indexOf(event: number): number {
  return (event & pageMask) * intsPerEvent;
}

function doubleIndexOf(event: number): number {
  return (event & pageMask) * doublesPerEvent;
}

function newPage(): Page {
  const buffer = allocatePages(eventsPerPage * eventBytes);
  const doubles = new Float64Array(buffer, 0, eventsPerPage * doublesPerEvent);
  const ints = new Int32Array(buffer, doubles.byteLength, eventsPerPage * intsPerEvent);
  return { doubles, ints };
}
