import { equalBytes, noBytes, toLatin1 } from "../../lib/bytes.js";
import { quoteKey } from "../../lib/escape.js";
import type { KvEntry, KvOperation } from "../../proto/keyValue.js";
import type { Init } from "../../proto/keyValueCodecs.js";
import { noEntry } from "../../proto/keyValueParts.js";
import { invalidArgument } from "../clerkError.js";
import type { KeyRead, RangeToRead } from "../list.js";
import { JsonEdit } from "../values/jsonEdit.js";
import { dependsOnStored, OwnWrites, replay, type OwnWrite } from "./ownWrites.js";
import { hasExpiry, ReadSet, type SeenRange } from "./readSet.js";
import type { Snapshot } from "./snapshot.js";

/** How a call of `transact` has ended. */
export interface CallOutcome {
  readonly ok: boolean;
  readonly error?: unknown;
}

/** What one run of the function has done so far, in all namespaces. Its reads see the snapshot, and its own writes. */
export class AttemptState {
  readonly snapshot: Snapshot;
  readonly reads = new ReadSet();
  readonly writes: OwnWrites;
  /** The reads in progress. */
  readonly pending = new Set<Promise<unknown>>();
  /** Called at the end of the whole call, with undefined if a later attempt has succeeded. */
  readonly observers: ((outcome: CallOutcome | undefined) => void)[] = [];
  hasEnded = false;
  /** An edit for each key whose value was read, by its Latin-1 text. */
  readonly #edits = new Map<string, JsonEdit>();
  /** The puts without a choice of expiry that were made while a read, perhaps of the same key, was in progress. */
  readonly #earlyPuts: { readonly key: Uint8Array; readonly mark: number }[] = [];

  constructor(snapshot: Snapshot, operations: readonly Init<KvOperation>[]) {
    this.snapshot = snapshot;
    this.writes = new OwnWrites(operations);
  }

  async track<Result>(read: Promise<Result>): Promise<Result> {
    this.pending.add(read);
    try {
      return await read;
    } finally {
      this.pending.delete(read);
    }
  }

  // --- reading

  /** Reads a key as the writes so far have left it. */
  async readKey(read: KeyRead): Promise<KvEntry | undefined> {
    let writes = this.writes.find(read.key, this.writes.mark());
    if (writes.length > 0) writes = await this.#dropSkipped(writes);
    const stored = dependsOnStored(writes) ? await this.#readStored(read) : undefined;
    return replay(stored, writes, read.keysOnly);
  }

  /** Reads a range page by page, as the writes before `mark` have left it. */
  async *readRange(parts: readonly RangeToRead[], mark: number): AsyncGenerator<KvEntry[], null> {
    if (parts.length === 0) return null;
    const { limit, reverse = false, keysOnly = false } = parts[0]!;
    const compare = (a: Uint8Array, b: Uint8Array) => Buffer.compare(a, b) * (reverse ? -1 : 1);
    const written = this.writes.listKeys(parts, mark).sort((a, b) => compare(b, a));
    // A write by name can hide one stored key, but a range delete any number of them.
    const isBounded = limit !== undefined && !this.writes.deletesRangeIn(parts, mark);
    const storedLimit = isBounded ? limit + written.length : undefined;
    const readPage = this.snapshot.openRange(parts.map((it) => ({ ...it, limit: storedLimit })));
    let seen: SeenRange | undefined;
    for (let left = limit ?? Infinity; ;) {
      const page = await readPage();
      seen ??= this.reads.addRange(parts, this.snapshot.revision);
      const found: KvEntry[] = [];
      for (const [key, stored] of mergeKeys(page, written, compare)) {
        let writes = this.writes.find(key, mark);
        if (writes.length > 0) writes = await this.#dropSkipped(writes);
        if (stored && dependsOnStored(writes))
          this.reads.addKey({ key, keysOnly }, stored, seen.source);
        const entry = replay(stored, writes, keysOnly);
        if (entry === undefined) continue;
        found.push(entry);
        if (--left > 0) continue;
        seen.endAt(key, reverse);
        break;
      }
      yield found;
      if (page === null || left === 0) return null;
    }
  }

  async #readStored(read: KeyRead): Promise<KvEntry | undefined> {
    const entry = await this.snapshot.readKey(read);
    this.reads.addKey(read, entry, { key: read.key, end: noBytes });
    return entry;
  }

  /** Whether an `ifAbsent` applies its writes depends on its key, which therefore counts as read. */
  async #dropSkipped(writes: readonly OwnWrite[]): Promise<OwnWrite[]> {
    const applied: OwnWrite[] = [];
    for (const write of writes) {
      const key = write.unlessStored;
      if (!key || !(await this.#readStored({ key, keysOnly: true }))) applied.push(write);
    }
    return applied;
  }

  // --- writing what was read

  /** Returns the edit in which a value of `key` is decoded. */
  startEdit(key: Uint8Array): JsonEdit {
    const name = toLatin1(key);
    const edit = this.#edits.get(name) ?? new JsonEdit();
    // Such an attempt can't write, and may be scanning the whole store.
    if (!this.reads.isTooLarge) this.#edits.set(name, edit);
    return edit;
  }

  findEdit(key: Uint8Array): JsonEdit | undefined {
    return this.#edits.get(toLatin1(key));
  }

  /**
   * Called before a put that says nothing about the key's expiry. Neither keeping nor removing it is safe to assume.
   * @throws ClerkError INVALID_ARGUMENT if the function has read the key, and it has an expiry.
   */
  checkPlainPut(key: Uint8Array): void {
    const mark = this.writes.mark();
    this.#rejectExpiring(key, mark);
    if (this.pending.size > 0) this.#earlyPuts.push({ key, mark });
  }

  /** Repeats `checkPlainPut` where it may have come before a read's reply. */
  checkEarlyPuts(): void {
    for (const { key, mark } of this.#earlyPuts)
      if (this.reads.find(key)?.expires) this.#rejectExpiring(key, mark);
  }

  #rejectExpiring(key: Uint8Array, mark: number): void {
    const seen = this.reads.find(key);
    if (seen === undefined && this.findEdit(key) === undefined) return;
    const stored = seen?.revision ? { ...noEntry, ttlMs: Number(seen.expires) } : undefined;
    if (hasExpiry(replay(stored, this.writes.find(key, mark), true)))
      throw invalidArgument(
        `${quoteKey(key)} has an expiry, so its put must say what becomes of it: pass { keepTtl: true } to keep it, { keepTtl: false } to remove it, or a new ttlMs or lease`,
      );
  }
}

/**
 * Yields the keys of a page in order, with the written keys that precede its end, or all that are left if it is null.
 * @param written in the opposite order. Yielded keys are removed.
 */
function* mergeKeys(
  page: readonly KvEntry[] | null,
  written: Uint8Array[],
  compare: (a: Uint8Array, b: Uint8Array) => number,
): Generator<[key: Uint8Array, stored?: KvEntry]> {
  for (const stored of page ?? []) {
    while (written.length > 0 && compare(written.at(-1)!, stored.key) <= 0) {
      const key = written.pop()!;
      if (!equalBytes(key, stored.key)) yield [key];
    }
    yield [stored.key, stored];
  }
  if (page === null) while (written.length > 0) yield [written.pop()!];
}
