/** Transfers between accounts through `transact`, and a check that their history is strictly serializable. */
// oxlint-disable vitest/no-standalone-expect -- The tests call these methods.

import { expect } from "vitest";
import { ClerkError, type CallOptions, type Clerk } from "../../../clerk/index.js";

const names = ["a", "b", "c", "d"];
const initialBalance = 100;

type Balances = Record<string, number>;

interface Call {
  readonly id: number;
  /** Ticks of a counter that all callers share. */
  readonly start: number;
  end: number;
  /** What the last run of the function has read. */
  seen: Balances;
  outcome: "transferred" | "wrote nothing" | "failed" | "unknown";
}

/** What a transfer stores beside the two balances. */
interface Receipt {
  readonly seen: Balances;
  readonly written: Balances;
}

export class Transfers {
  readonly calls: Call[] = [];
  readonly #random: () => number;
  #time = 0;
  #mixedReads = 0;

  constructor(random: () => number) {
    this.#random = random;
  }

  /** Makes a transfer, which throws if it would overdraw, or reads all accounts. Returns whether it has written. */
  async run(clerk: Clerk, options?: CallOptions): Promise<boolean> {
    const pick = (count: number): number => Math.floor(this.#random() * count);
    const [accounts, receipts] = [clerk.json<number>("account/"), clerk.json<Receipt>("receipt/")];
    const first = pick(names.length);
    const [from, to] = [names[first]!, names[(first + 1 + pick(3)) % names.length]!];
    const amount = pick(4) === 0 ? 0 : 1 + pick(initialBalance);
    const id = this.calls.length;
    const call: Call = { id, start: this.#time++, end: Infinity, seen: {}, outcome: "unknown" };
    this.calls.push(call);
    try {
      await accounts.transact(async (tx) => {
        const seen: Balances = {};
        for (const name of amount === 0 ? names : [from, to])
          seen[name] = (await tx.get(name)) ?? initialBalance;
        // Even a run that is discarded must see one revision.
        if (amount === 0 && sum(seen) !== names.length * initialBalance) this.#mixedReads++;
        call.seen = seen;
        if (amount === 0) return;
        if (seen[from]! < amount) throw new RangeError("insufficient funds");
        const written = { [from]: seen[from]! - amount, [to]: seen[to]! + amount };
        tx.put(from, written[from]!).put(to, written[to]!);
        tx.in(receipts).put(`${id}`, { seen, written });
      }, options);
      call.outcome = amount === 0 ? "wrote nothing" : "transferred";
    } catch (error) {
      if (error instanceof RangeError) call.outcome = "wrote nothing";
      else if (!(error instanceof ClerkError)) throw error;
      else call.outcome = error.mayHaveHappened ? "unknown" : "failed";
    }
    if (call.outcome !== "unknown") call.end = this.#time++;
    return call.outcome === "transferred";
  }

  /** Replays the receipts in the order of their revisions, and finds a place in that order for every call. */
  async check(clerk: Clerk): Promise<void> {
    const balances = await clerk.json<number>("account/").list().toArray();
    const receipts = await clerk.json<Receipt>("receipt/").list().toArray();
    receipts.sort((a, b) => a.revision - b.revision);
    const initial = Object.fromEntries(names.map((name) => [name, initialBalance]));
    const states = [initial];
    const order = receipts.map(({ key }) => this.calls[Number(key)]!);
    for (const { value, version } of receipts) {
      expect(version, "a transfer was applied twice").toBe(1);
      expect(states.at(-1), "a transfer has read an outdated balance").toMatchObject(value.seen);
      states.push({ ...states.at(-1), ...value.written });
    }
    const stored = Object.fromEntries(balances.map(({ key, value }) => [key, value]));
    expect({ ...initial, ...stored }).toEqual(states.at(-1));
    expect(this.#mixedReads).toBe(0);
    for (const call of this.calls) {
      const at = order.indexOf(call);
      if (call.outcome !== "unknown") expect(at >= 0).toBe(call.outcome === "transferred");
      const earliest = order.findLastIndex(({ end }) => end < call.start) + 1;
      if (at >= 0)
        expect(at, "a transfer precedes an earlier one").toBeGreaterThanOrEqual(earliest);
      if (call.outcome !== "wrote nothing") continue;
      const later = order.findIndex(({ start }) => start > call.end);
      expect(states.slice(earliest, later < 0 ? undefined : later + 1)).toContainEqual(
        expect.objectContaining(call.seen),
      );
    }
  }
}

function sum(balances: Balances): number {
  return Object.values(balances).reduce((total, balance) => total + balance, 0);
}
