import { randomBytes } from "node:crypto";
import { noBytes } from "../../lib/bytes.js";

export const leaseIdBytes = 8;

/** Converts an etcd lease ID (int64, 0 for none) to a store lease ID (8 bytes, big-endian). */
export function leaseIdOf(number: bigint): Uint8Array {
  if (number === 0n) return noBytes;
  const id = Buffer.allocUnsafe(leaseIdBytes);
  id.writeBigInt64BE(number);
  return id;
}

/** The inverse of `leaseIdOf`. Returns 0 for an ID of another length, which only a custom client can grant. */
export function leaseNumberOf(id: Uint8Array): bigint {
  return id.length === leaseIdBytes ? Buffer.from(id).readBigInt64BE() : 0n;
}

export function newLeaseNumber(): bigint {
  return BigInt.asUintN(63, randomBytes(leaseIdBytes).readBigUInt64BE()) | 1n;
}
