/**
 * What one attempt of `transact` has read, and the conditions under which it would read the same at its commit:
 *
 * - Each key that it has seen, or found missing, has the same revision. This also detects a deletion from a range.
 * - No key in a range is newer than the snapshot, which detects an insertion.
 *
 * If only the names of keys were read, both compare `createRevision`, so that updates don't cause conflicts.
 */

import { noBytes, toLatin1 } from "../../lib/bytes.js";
import {
  includesKey,
  keyAfter,
  Relation,
  Target,
  type Compare,
  type KvEntry,
  type Range,
} from "../../proto/keyValue.js";
import type { Init } from "../../proto/keyValueCodecs.js";
import { replicated } from "../../proto/limits.js";
import type { CallOptions } from "../calls/call.js";
import type { Calls } from "../calls/calls.js";
import { isUnknownRevision } from "../clerkError.js";
import { readEntries, type KeyRead, type RangeToRead } from "../list.js";

interface SeenKey extends KeyRead {
  /** See `getRevision`. */
  readonly revision: number;
  readonly expires: boolean;
  /** The key or range that the function asked for. A conflict is attributed to it. */
  readonly source: Range;
}

export class SeenRange {
  readonly source: Range;
  readonly keysOnly: boolean;
  readonly revision: number;
  /** In the order in which they are read. */
  parts: readonly Range[];

  constructor(parts: readonly RangeToRead[], revision: number) {
    this.source = parts[0]!;
    this.keysOnly = parts[0]!.keysOnly === true;
    this.revision = revision;
    this.parts = parts;
  }

  /** Drops what follows `last`, at which a limit was reached. */
  endAt(last: Uint8Array, reverse: boolean): void {
    const at = this.parts.findIndex((part) => includesKey(part, last));
    const { key, end } = this.parts[at]!;
    // As an end, the successor of the empty key would mean all keys.
    const endAfterLast = last.length === 0 ? noBytes : keyAfter(last);
    const rest = reverse ? { key: last, end } : { key, end: endAfterLast };
    this.parts = [...this.parts.slice(0, at), rest];
  }
}

export class ReadSet {
  readonly #keys = new Map<string, SeenKey>();
  readonly #ranges: SeenRange[] = [];

  /** Whether no transaction can hold the checks. Further keys are then dropped, so a large scan needs little memory. */
  get isTooLarge(): boolean {
    return this.#keys.size > replicated.maxTxnItems;
  }

  /** The keys and ranges that the function has asked for. */
  get sources(): Range[] {
    const seen = [...this.#ranges, ...this.#keys.values()];
    return [...new Set(seen.map(({ source }) => source))];
  }

  find(key: Uint8Array): SeenKey | undefined {
    return this.#keys.get(toLatin1(key));
  }

  addKey({ key, keysOnly }: KeyRead, entry: KvEntry | undefined, source: Range): void {
    const name = toLatin1(key);
    if (this.isTooLarge || (keysOnly && this.#keys.has(name))) return;
    const revision = getRevision(entry, keysOnly);
    this.#keys.set(name, { key, keysOnly, revision, expires: hasExpiry(entry), source });
  }

  addRange(parts: readonly RangeToRead[], revision: number): SeenRange {
    const range = new SeenRange(parts, revision);
    this.#ranges.push(range);
    return range;
  }

  toCompares(): Init<Compare>[] {
    const compares: Init<Compare>[] = [];
    for (const { key, keysOnly, revision: number } of this.#keys.values())
      compares.push({ key, target: getTarget(keysOnly), relation: Relation.equal, number });
    for (const { parts, keysOnly, revision: number } of this.#ranges) {
      const noneIsNewer = { target: getTarget(keysOnly), relation: Relation.lessOrEqual, number };
      for (const { key, end } of parts) compares.push({ key, end, ...noneIsNewer });
    }
    return compares;
  }

  /** Returns one of `sources` that has changed as of `revision` (0 for the latest), or that may have. */
  async findChanged(
    calls: Calls,
    revision: number,
    options: CallOptions,
  ): Promise<Range | undefined> {
    const seen = [...this.#keys.values()];
    const names = seen.map(({ key }) => ({ key, keysOnly: true }));
    const findNewer = async ({ parts, keysOnly, revision: seenAt, source }: SeenRange) => {
      const filter = keysOnly ? { minCreateRevision: seenAt + 1 } : { minModRevision: seenAt + 1 };
      const reads = parts.map(({ key, end }) => ({
        key,
        end,
        limit: 1,
        keysOnly: true,
        ...filter,
      }));
      const { results } = await calls.read("transaction", { reads, revision }, options);
      return results.some(({ entries }) => entries.length > 0) ? source : undefined;
    };
    try {
      const [{ entries }, ranges] = await Promise.all([
        readEntries(calls, "transaction", names, { revision }, options),
        Promise.all(this.#ranges.map(findNewer)),
      ]);
      const changed = seen.find((it, at) => it.revision !== getRevision(entries[at], it.keysOnly));
      return changed?.source ?? ranges.find(Boolean);
    } catch (error) {
      if (isUnknownRevision(error)) return this.sources[0];
      throw error;
    }
  }
}

export function hasExpiry(entry: KvEntry | undefined): boolean {
  if (entry === undefined) return false;
  return entry.ttlMs > 0 || entry.lease.length > 0 || entry.formerExpiry !== undefined;
}

function getTarget(keysOnly: boolean): Target {
  return keysOnly ? Target.createRevision : Target.modRevision;
}

/** Returns the field that `getTarget` compares, which is 0 for a missing key. */
function getRevision(entry: KvEntry | undefined, keysOnly: boolean): number {
  return (keysOnly ? entry?.createRevision : entry?.modRevision) ?? 0;
}
