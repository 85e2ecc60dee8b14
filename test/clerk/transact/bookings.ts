/** Bookings that depend on range reads in `transact`, and a check that their history is strictly serializable. */
// oxlint-disable vitest/no-standalone-expect -- The tests call these methods.

import { expect } from "vitest";
import { ClerkError, type Clerk, type TransactionAttempt } from "../../../clerk/index.js";

/** No booking may exceed this count, and no cancellation may remove the last booking. */
const maxBookings = 3;
/** There are many more seats than bookings, so concurrent callers seldom write the same key. */
const seats = "abcdefghijklmnop".split("");

/** The number of guests by seat. */
type State = Readonly<Record<string, number>>;
/** Like `State`, with null for a deleted key. */
type Writes = Readonly<Record<string, number | null>>;

interface ListOptions {
  readonly limit?: number;
  readonly reverse?: boolean;
  readonly after?: string;
}

/** The reads of a function, which either the store or a `State` serves. */
interface Reader {
  count(): Promise<number>;
  has(seat: string): Promise<boolean>;
  getMany(wanted: string[]): Promise<(number | undefined)[]>;
  listSeats(options?: ListOptions): Promise<string[]>;
  listEntries(options?: ListOptions): Promise<[string, number][]>;
}

/** What a function has read, and what it writes as a result. */
interface Decision {
  readonly seen: unknown;
  readonly writes: Writes;
}

type Work = (reader: Reader, seat: string, reverse: boolean) => Promise<Decision>;

const works = {
  /** A key that appears in the range after the count, a phantom, would exceed the limit. */
  async book(reader, seat) {
    const [count, isTaken] = await Promise.all([reader.count(), reader.has(seat)]);
    return { seen: [count, isTaken], writes: count < maxBookings && !isTaken ? { [seat]: 1 } : {} };
  },
  /** Two callers that each delete one of the last two keys, a write skew, would leave none. */
  async cancel(reader, _seat, reverse) {
    const seen = await reader.listSeats({ reverse });
    return { seen, writes: seen.length > 1 ? { [seen[0]!]: null } : {} };
  },
  /** Depends on a deletion that only its count can reveal. */
  async cancelByCount(reader, _seat, reverse) {
    const count = await reader.count();
    const [first] = await reader.listSeats({ reverse, limit: 1 });
    return { seen: [count, first], writes: count > 1 ? { [first!]: null } : {} };
  },
  /** Depends on a value that it doesn't write, and on a part of the range. */
  async addGuests(reader, after, reverse) {
    const seen = await reader.listEntries({ reverse, after, limit: 2 });
    const total = seen.reduce((sum, [, guests]) => sum + guests, 1);
    return { seen, writes: seen.length > 0 ? { [seen[0]![0]]: total % 1_000 } : {} };
  },
  /** Nothing checks these reads at a commit, so only their common revision makes them agree. */
  async audit(reader, _seat, reverse) {
    const entries = await reader.listEntries({ reverse });
    return { seen: [entries, await reader.count(), await reader.getMany(seats)], writes: {} };
  },
} satisfies Record<string, Work>;

type Kind = keyof typeof works;

const kinds: Kind[] = [
  "book",
  "book",
  "book",
  "cancel",
  "cancel",
  "cancelByCount",
  "addGuests",
  "audit",
];

interface Call {
  readonly kind: Kind;
  readonly decide: (reader: Reader) => Promise<Decision>;
  /** Ticks of a counter that all callers share. */
  readonly start: number;
  end: number;
  /** One for each run of the function that has finished its reads. */
  readonly decisions: Decision[];
  outcome: "committed" | "wrote nothing" | "failed" | "unknown";
}

export class Bookings {
  readonly calls: Call[] = [];
  readonly #random: () => number;
  #time = 0;

  constructor(random: () => number) {
    this.#random = random;
  }

  /** The kinds of calls that have committed, and those whose function has run again after it had decided to write. */
  get coverage(): { committed: Set<Kind>; conflicted: Set<Kind> } {
    const findKinds = (matches: (call: Call) => boolean) =>
      new Set(this.calls.filter(matches).map(({ kind }) => kind));
    return {
      committed: findKinds(({ outcome }) => outcome === "committed"),
      conflicted: findKinds(({ decisions }) => decisions.slice(0, -1).some(hasWrites)),
    };
  }

  /** Makes one random call. One that writes also stores a receipt, with the index of the run that has committed. */
  async run(clerk: Clerk): Promise<void> {
    const pick = <Item>(items: Item[]): Item => items[Math.floor(this.#random() * items.length)]!;
    const [kind, seat, reverse] = [pick(kinds), pick(seats), pick([false, true])];
    const decide = (reader: Reader): Promise<Decision> => works[kind](reader, seat, reverse);
    const start = this.#time++;
    const call: Call = { kind, decide, start, end: Infinity, decisions: [], outcome: "unknown" };
    const id = this.calls.push(call) - 1;
    try {
      call.outcome = await clerk.json<number>("booking/").transact(async (tx) => {
        const decision = await decide(readFromStore(tx));
        const run = call.decisions.push(decision) - 1;
        if (!hasWrites(decision)) return "wrote nothing";
        for (const [key, guests] of Object.entries(decision.writes))
          if (guests === null) tx.delete(key);
          else tx.put(key, guests);
        tx.in(clerk.json<number>("bookingReceipt/")).put(`${id}`, run);
        return "committed";
      });
    } catch (error) {
      if (!(error instanceof ClerkError) || error.code === "INVALID_ARGUMENT") throw error;
      if (error.code === "CHECK_FAILED") throw error; // No function has a condition of its own.
      call.outcome = error.mayHaveHappened ? "unknown" : "failed";
    }
    if (call.outcome !== "unknown") call.end = this.#time++;
  }

  /** Runs the committed functions again, one at a time in the order of their revisions, and places every other call. */
  async check(clerk: Clerk): Promise<void> {
    const stored = await clerk.json<number>("booking/").list().toArray();
    const receipts = await clerk.json<number>("bookingReceipt/").list().toArray();
    receipts.sort((a, b) => a.revision - b.revision);
    const order = receipts.map(({ key }) => this.calls[Number(key)]!);
    const states: State[] = [{}];
    for (const [at, { value: run, version }] of receipts.entries()) {
      const { kind, decide, decisions } = order[at]!;
      expect(version, `${kind} was applied twice`).toBe(1);
      expect(run, `${kind} ran again after its commit`).toBe(decisions.length - 1);
      const serial = await decide(readFromState(states[at]!));
      expect(decisions[run], `${kind} has committed after an outdated read`).toEqual(serial);
      states.push(applyWrites(states[at]!, serial.writes));
    }
    expect(Object.fromEntries(stored.map(({ key, value }) => [key, value]))).toEqual(states.at(-1));
    const counts = new Set(states.slice(1).map((state) => Object.keys(state).length));
    expect([Math.min(...counts), Math.max(...counts)]).toEqual([1, maxBookings]);
    for (const call of this.calls) await checkPlace(call, order, states);
  }
}

/** Checks that a call agrees with real time. Even a run that was discarded must have seen one state. */
async function checkPlace(call: Call, order: Call[], states: State[]): Promise<void> {
  const { kind, outcome } = call;
  const at = order.indexOf(call);
  if (outcome !== "unknown") expect(at >= 0, `${kind}: ${outcome}`).toBe(outcome === "committed");
  const earliest = order.findLastIndex(({ end }) => end < call.start) + 1;
  if (at >= 0) expect(at, `${kind} precedes an earlier call`).toBeGreaterThanOrEqual(earliest);
  const later = order.findIndex(({ start }) => start > call.end);
  const concurrent = states.slice(earliest, later < 0 ? undefined : later + 1);
  const possible = await Promise.all(concurrent.map((state) => call.decide(readFromState(state))));
  for (const decision of call.decisions)
    expect(possible, `${kind} has seen no state of its time`).toContainEqual(decision);
}

function hasWrites({ writes }: Decision): boolean {
  return Object.keys(writes).length > 0;
}

function applyWrites(state: State, writes: Writes): State {
  const entries = Object.entries({ ...state, ...writes });
  return Object.fromEntries(entries.filter((it): it is [string, number] => it[1] !== null));
}

function readFromStore(tx: TransactionAttempt<number, number>): Reader {
  const all = { prefix: "" };
  return {
    count: () => tx.count(),
    has: (seat) => tx.has(seat),
    getMany: (wanted) => tx.getMany(wanted),
    listSeats: async (options) =>
      (await tx.list(all, { ...options, keysOnly: true }).toArray()).map(({ key }) => key),
    listEntries: async (options) =>
      (await tx.list(all, options).toArray()).map(({ key, value }) => [key, value]),
  };
}

function readFromState(state: State): Reader {
  const list = ({ limit, reverse = false, after }: ListOptions = {}): string[] =>
    (reverse ? seats.toReversed() : seats)
      .filter((seat) => after === undefined || (reverse ? seat < after : seat > after))
      .filter((seat) => seat in state)
      .slice(0, limit);
  return {
    count: async () => list().length,
    has: async (seat) => seat in state,
    getMany: async (wanted) => wanted.map((seat) => state[seat]),
    listSeats: async (options) => list(options),
    listEntries: async (options) => list(options).map((seat) => [seat, state[seat]!]),
  };
}
