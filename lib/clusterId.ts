/**
 * A cluster ID is 16 random bytes, written as 32 hex digits. A cluster that is restored from another one's data inherits
 * the first half, its lineage, so that clients can tell a successor from an unrelated cluster.
 */

import { randomBytes } from "node:crypto";

const lineageDigits = 16;

/** @param ancestor the ID of the cluster whose data the new one starts with. */
export function createClusterId(ancestor?: string): string {
  const id = randomBytes(16).toString("hex");
  return ancestor === undefined ? id : ancestor.slice(0, lineageDigits) + id.slice(lineageDigits);
}

export function isClusterId(text: string): boolean {
  return /^[0-9a-f]{32}$/.test(text);
}

/** Returns true if both clusters descend from the same bootstrap. */
export function haveSameLineage(a: string, b: string): boolean {
  return a.slice(0, lineageDigits) === b.slice(0, lineageDigits);
}
