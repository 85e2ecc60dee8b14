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

/**
 * Converts a store lease ID to an etcd lease ID. Clerk leases have longer IDs, which are truncated so that etcd clients
 * can at least see that a key has a lease.
 */
export function leaseNumberOf(id: Uint8Array): bigint {
  if (id.length === 0) return 0n;
  const bytes = Buffer.alloc(8);
  bytes.set(id.subarray(0, 8), Math.max(0, 8 - id.length));
  const number = bytes.readBigInt64BE();
  return id.length > 8 ? BigInt.asUintN(63, number) : number;
}

export function newLeaseNumber(): bigint {
  return BigInt.asUintN(63, randomBytes(leaseIdBytes).readBigUInt64BE()) | 1n;
}
