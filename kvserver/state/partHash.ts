import type { PartHash } from "../../cluster/rawStateMachine.js";
import { noBytes } from "../../lib/bytes.js";
import { crc32 } from "../../lib/crc32.js";
import { copyBytes } from "../../lib/freshBytes.js";
import type { KvState } from "./kvState.js";
import { isSharedLease } from "./leases.js";

/** Size limits of a hashed range, chosen so that hashing takes about 1 ms. */
const maxPartKeys = 1_000;
const maxPartBytes = 256 * 1024;

/**
 * Hashes one part of the keyspace, starting at `from`, together with the state's global counters. The result is the
 * same on all replicas that have applied the same entries.
 *
 * Of the history, only the floor and the size are hashed.
 */
export function hashPart(machine: KvState, from: Uint8Array): PartHash {
  const { data, leases, access } = machine;
  const hash = new Hash();
  hash.number(machine.logTimeMs);
  hash.number(data.revision);
  hash.number(data.compactedRevision);
  hash.number(data.historyBytes);
  hash.number(data.size);
  hash.number(data.bytes);
  hash.number(machine.sessionCount);
  hash.number(leases.sharedCount);
  hash.number(leases.privateCount);
  hash.number(access.revision);
  if (from.length === 0) hash.bytes(access.document);
  let keys = 0;
  let bytes = 0;
  for (const { key, value, createRevision, modRevision, version, lease } of data.entries(from)) {
    if (keys === maxPartKeys || bytes >= maxPartBytes)
      return { hash: hash.value, next: copyBytes(key) };
    hash.bytes(key);
    hash.bytes(value);
    hash.number(createRevision);
    hash.number(modRevision);
    hash.number(version);
    if (lease !== 0) {
      hash.bytes(leases.getId(lease));
      hash.number(leases.deadlineMs(lease));
      if (isSharedLease(lease)) hash.bytes(Buffer.from(leases.getOwner(lease)));
    }
    keys++;
    bytes += key.length + value.length;
  }
  return { hash: hash.value, next: noBytes };
}

class Hash {
  #state = 0x811c9dc5;

  get value(): number {
    return this.#state >>> 0 || 1;
  }

  /** Mixes in a safe integer. */
  number(value: number): void {
    this.#mix(value | 0);
    this.#mix(Math.floor(value / 2 ** 32));
  }

  /** For a large value, only the length and a prefix are hashed. */
  bytes(bytes: Uint8Array): void {
    this.#mix(bytes.length);
    this.#mix(crc32(bytes, 0, Math.min(bytes.length, maxPartBytes)));
  }

  #mix(word: number): void {
    const mixed = Math.imul(this.#state ^ word, 0x01000193);
    // Fold the high bits into the low bits.
    this.#state = mixed ^ (mixed >>> 15);
  }
}
