import type { Clerk, KeyRange, Lease } from "../../../clerk/index.js";
import type { LoggedChange } from "../../support/linearizability/revisions/changeLog.js";
import type { Prng } from "../../support/prng.js";

const works = [
  "transaction",
  "transaction",
  "transaction",
  "swap",
  "add",
  "guarded add",
  "delete",
  "delete range",
  "expire",
  "list",
  "count",
  "lease",
  "lease",
] as const;

/** Write operations to pick from when building a transaction. */
const steps = ["put", "put", "put with a lease", "append", "delete"] as const;

const maxTtlMs = 3_000;

/**
 * Exercises the store features beyond put, append and get. All clients share a few keys, so that their transactions and
 * ranges conflict.
 */
export class StoreWork {
  readonly #clerk: Clerk;
  readonly #prng: Prng;
  readonly #keys: number;
  /** A key private to this client, attached to `#lease`. */
  readonly #ownKey: string;
  #lease: Lease | null = null;
  /** Whether `#ownKey` was put with `#lease`. */
  #ownsKey = false;
  #values = 0;

  constructor(name: string, clerk: Clerk, prng: Prng, keys: number) {
    this.#clerk = clerk;
    this.#prng = prng;
    this.#keys = keys;
    this.#ownKey = `own/${name}`;
  }

  /** Runs one random operation. @throws ClerkError */
  async operate(): Promise<void> {
    const prng = this.#prng;
    const clerk = this.#clerk;
    const consistency = prng.chance(0.3) ? "nearest" : "linearizable";
    switch (prng.pick(works)) {
      case "transaction":
        return this.#transact();
      case "swap":
        return this.#swap();
      case "add":
        return void (await clerk.add(`number${prng.int(1, 2)}`, prng.int(-3, 5)));
      case "guarded add":
        return this.#addWithinBounds();
      case "delete":
        return void (await clerk.delete(this.#key()));
      case "delete range":
        return void (await clerk.deleteRange(this.#range()));
      case "expire":
        return void (await clerk.put(this.#key(), this.#value(), { ttlMs: prng.int(1, maxTtlMs) }));
      case "list":
        return void (await clerk
          .list(this.#range(), { reverse: prng.chance(0.5), consistency })
          .toArray());
      case "count":
        return void (await clerk.count({ prefix: "" }, { consistency }));
      case "lease":
        return this.#lease === null ? this.#takeLease() : this.endLease();
    }
  }

  /** Revokes the client's lease, if any. */
  async endLease(): Promise<void> {
    const lease = this.#lease;
    this.#lease = null;
    this.#ownsKey = false;
    await lease?.revoke();
  }

  /** Returns a violation message if these changes expire a lease that this client holds. */
  findViolation(changes: readonly LoggedChange[]): string | null {
    const isGone = changes.some(
      ({ key, now }) => now === undefined && Buffer.from(key).toString() === this.#ownKey,
    );
    if (!isGone || !this.#ownsKey || this.#lease?.signal.aborted !== false) return null;
    return `the lease of ${this.#ownKey} expired while its owner still held it`;
  }

  async #takeLease(): Promise<void> {
    const lease = await this.#clerk.lease({ ttlMs: this.#prng.int(1_000, maxTtlMs) });
    this.#lease = lease;
    await this.#clerk.put(this.#ownKey, this.#value(), { lease });
    this.#ownsKey = this.#lease === lease;
  }

  /** Runs a random multi-key transaction, which may include conditions. */
  async #transact(): Promise<void> {
    const prng = this.#prng;
    const transaction = this.#clerk.transaction();
    if (prng.chance(0.3)) transaction.check(this.#key(), null);
    if (prng.chance(0.2)) transaction.compareRange(this.#range(), "version", "<", prng.int(1, 5));
    const first = prng.int(1, this.#keys);
    const count = prng.int(1, this.#keys);
    for (let at = 0; at < count; at++) {
      const key = `t${1 + ((first + at) % this.#keys)}`;
      const step = prng.pick(steps);
      if (step === "delete") transaction.delete(key);
      else if (step === "append") transaction.append(key, this.#value());
      else if (step === "put with a lease" && this.#lease !== null)
        transaction.put(key, this.#value(), { lease: this.#lease });
      else transaction.put(key, this.#value(), prng.chance(0.2) ? { keepTtl: true } : {});
    }
    if (prng.chance(0.5)) transaction.readRange({ prefix: "t" });
    await transaction.otherwise((others) => others.read(this.#key())).commit();
  }

  /** Debits a counter unless it would fall below 0, or credits it unless it would exceed 20. */
  async #addWithinBounds(): Promise<void> {
    const [key, amount] = [`number${this.#prng.int(1, 2)}`, this.#prng.int(-12, 12)];
    const transaction = this.#clerk.transaction();
    if (amount < 0) transaction.compare(key, "number", ">=", -amount);
    else transaction.compare(key, "number", "<=", 20 - amount);
    await transaction.add(key, amount).read(key).commit();
  }

  /** Updates two keys if the first is unchanged since it was read. */
  async #swap(): Promise<void> {
    const [key, other] = [this.#key(), "swapped"];
    const entry = await this.#clerk.getEntry(key);
    await this.#clerk
      .transaction()
      .check(key, entry?.revision ?? null)
      .put(key, this.#value())
      .put(other, this.#value())
      .commit();
  }

  #key(): string {
    return `t${this.#prng.int(1, this.#keys)}`;
  }

  #range(): KeyRange {
    if (this.#prng.chance(0.3)) return { prefix: "t" };
    return { from: this.#key(), to: "t~" };
  }

  #value(): string {
    return `${this.#ownKey}.${++this.#values};`;
  }
}
