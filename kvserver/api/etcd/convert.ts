/** Conversions between etcd's types and the store's. */

import { randomBytes } from "node:crypto";
import { equalBytes, noBytes } from "../../../lib/bytes.js";
import { endOfKeys, type Range, type ReadRequest } from "../../../proto/keyValue.js";

export const leaseIdBytes = 8;

/** Converts an etcd lease ID (int64, 0 for none) to a store lease ID (8 bytes, big-endian). */
export function toLeaseId(number: bigint): Uint8Array {
  if (number === 0n) return noBytes;
  const id = Buffer.allocUnsafe(leaseIdBytes);
  id.writeBigInt64BE(number);
  return id;
}

/** The inverse of `toLeaseId`. Returns 0 for an ID of another length, which only a custom client can grant. */
export function toLeaseNumber(id: Uint8Array): bigint {
  return id.length === leaseIdBytes ? Buffer.from(id).readBigInt64BE() : 0n;
}

export function createLeaseNumber(): bigint {
  return BigInt.asUintN(63, randomBytes(leaseIdBytes).readBigUInt64BE()) | 1n;
}

/** As in etcd, a range whose end precedes its start is empty. */
export function toRange(key: Uint8Array, end: Uint8Array): Range {
  const isBackwards = end.length > 0 && !equalBytes(end, endOfKeys) && Buffer.compare(end, key) < 0;
  return { key, end: isBackwards ? key : end };
}

/** Converts to a number, clamped to the safe integer range. */
export function toNumber(value: bigint): number {
  if (value === 0n) return 0;
  const { MAX_SAFE_INTEGER: max } = Number;
  return Math.min(max, Math.max(-max, Number(value)));
}

export function toReadRequest(reads: ReadRequest["reads"], revision = 0, stale = false) {
  return { reads, revision, stale, anyNode: true, maxAgeMs: 0 } satisfies ReadRequest;
}

export const toMemberId = (node: number | undefined): bigint =>
  node === undefined ? 0n : BigInt(node + 1);
