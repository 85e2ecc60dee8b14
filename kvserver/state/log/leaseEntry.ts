/**
 * The Lease entry renews the listed leases, and then expires the leases that are due at its log time. After the common
 * head (see `entries.ts`), it has for each renewed lease: u8 ID length, ID.
 */
import { headBytes, withHead } from "../../../cluster/commandHead.js";
import { leaseKind } from "./entries.js";

/** @param renewed the IDs of shared leases. */
export function encodeLeaseEntry(logTimeMs: number, renewed: readonly Uint8Array[]): Uint8Array {
  const bytes = renewed.reduce((sum, id) => sum + 1 + id.length, 0);
  const command = withHead(leaseKind, logTimeMs, bytes);
  let at = headBytes;
  for (const id of renewed) {
    command[at] = id.length;
    command.set(id, at + 1);
    at += 1 + id.length;
  }
  return command;
}

/** Returns the lease IDs in a Lease entry, as zero-copy views. */
export function getRenewedLeases(command: Uint8Array): Uint8Array[] {
  const leases = [];
  for (let at = headBytes; at < command.length; at += 1 + command[at]!)
    leases.push(command.subarray(at + 1, at + 1 + command[at]!));
  return leases;
}
