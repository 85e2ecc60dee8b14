import { ClerkError, type CallOptions, type Clerk } from "../../../clerk/index.js";
import { toLatin1 } from "../../../lib/bytes.js";
import type { ChangeLog } from "../../support/linearizability/revisions/changeLog.js";
import type { Prng } from "../../support/prng.js";

const kinds = ["put", "put", "append", "with results", "compared false", "rejected"] as const;
const maxWritesPerBurst = 10;
/** Upper bounds for deadlines and cancellations, from less than a round trip to more than a failover. */
const patiencesMs = [5, 50, 1_000];

/** What the caller was told about a write. A number is the revision at which it was applied. */
type Report = number | "not applied" | "unknown";

type After = (ms: number, task: () => void) => void;

/**
 * Starts writes without awaiting the earlier ones, and checks that they take effect in the order of their calls. All of
 * them write their number to one private key, so the changes of that key show the order. A read among them must not
 * miss an earlier write that succeeds.
 */
export class BurstWork {
  readonly #key: string;
  readonly #clerk: Clerk;
  readonly #prng: Prng;
  readonly #after: After;
  /** Indexed by the number of the write. */
  readonly #reports: Report[] = [];
  /** For each read: the number of writes that were called before it, and the write that it saw. */
  readonly #reads: { readonly calledWrites: number; readonly seen: number }[] = [];

  constructor(name: string, clerk: Clerk, prng: Prng, after: After) {
    this.#key = `burst/${name}`;
    this.#clerk = clerk;
    this.#prng = prng;
    this.#after = after;
  }

  /** Resolves when every write of one burst has succeeded or failed. */
  async run(): Promise<void> {
    const length = this.#prng.int(2, maxWritesPerBurst);
    await Promise.all(
      Array.from({ length }, () =>
        this.#prng.chance(0.2) ? this.#readAndRecord() : this.#writeAndRecord(),
      ),
    );
  }

  /** Checks that each write took effect in its place or never, and as its caller was told. */
  check(log: ChangeLog): void {
    const revisions = new Map<number, number>();
    let last = -1;
    for (let revision = 2; revision <= log.revision; revision++) {
      const change = log.changesOf(revision).find(({ key }) => toLatin1(key) === this.#key);
      if (change === undefined) continue;
      const number = Number(toLatin1(change.now!.value).split("#").at(-1));
      if (number <= last)
        throw new Error(`write ${number} of ${this.#key} took effect after write ${last}`);
      revisions.set(number, revision);
      last = number;
    }
    for (const [number, report] of this.#reports.entries()) {
      // A cluster in C++-compatible mode does not count revisions.
      if (report === "unknown" || (typeof report === "number" && report <= 1)) continue;
      const actual = revisions.get(number) ?? "not applied";
      if (actual !== report)
        throw new Error(`write ${number} of ${this.#key}: reported ${report}, but was ${actual}`);
    }
    for (const { calledWrites, seen } of this.#reads) {
      const latest = this.#reports
        .slice(0, calledWrites)
        .findLastIndex((it) => typeof it === "number");
      if (seen < latest)
        throw new Error(`a read of ${this.#key} missed its Clerk's write ${latest}`);
    }
  }

  async #readAndRecord(): Promise<void> {
    const calledWrites = this.#reports.length;
    try {
      const value = await this.#clerk.get(this.#key, drawCallOptions(this.#prng, this.#after));
      this.#reads.push({ calledWrites, seen: value ? Number(value.split("#").at(-1)) : -1 });
    } catch (error) {
      if (!(error instanceof ClerkError)) throw error;
    }
  }

  async #writeAndRecord(): Promise<void> {
    const number = this.#reports.push("unknown") - 1;
    try {
      this.#reports[number] = await this.#write(
        `#${number}`,
        drawCallOptions(this.#prng, this.#after),
      );
    } catch (error) {
      if (!(error instanceof ClerkError)) throw error;
      if (!error.mayHaveHappened) this.#reports[number] = "not applied";
    }
  }

  async #write(value: string, options: CallOptions): Promise<Report> {
    const key = this.#key;
    const kind = this.#prng.pick(kinds);
    if (kind === "put" || kind === "append")
      return (await this.#clerk[kind](key, value, options)).revision;
    const transaction = this.#clerk.transaction();
    if (kind === "compared false") transaction.check(key, null);
    // This fails with NOT_A_NUMBER once a write with results has put text there.
    if (kind === "rejected") transaction.add(`${key}/text`, 1);
    if (kind === "with results") transaction.read(key).put(`${key}/text`, value);
    const { ok, revision } = await transaction.put(key, value).commit(options);
    return ok ? revision : "not applied";
  }
}

/** Gives some calls a short deadline, or cancels them. */
export function drawCallOptions(prng: Prng, after: After): CallOptions {
  if (prng.chance(0.7)) return {};
  const ms = prng.int(1, prng.pick(patiencesMs));
  if (prng.chance(0.5)) return { timeoutMs: ms };
  const controller = new AbortController();
  after(ms, () => controller.abort());
  return { signal: controller.signal };
}
