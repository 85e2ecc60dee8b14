import { equalBytes } from "../../lib/bytes.js";
import { endOfKeys, type Range } from "../../proto/keyValue.js";

/** As in etcd, a range whose end precedes its start is empty. */
export function rangeOf(key: Uint8Array, end: Uint8Array): Range {
  const isBackwards = end.length > 0 && !equalBytes(end, endOfKeys) && Buffer.compare(end, key) < 0;
  return { key, end: isBackwards ? key : end };
}

/** Converts to a number, clamped to the safe integer range. */
export function numberOf(value: bigint): number {
  if (value === 0n) return 0;
  const { MAX_SAFE_INTEGER: max } = Number;
  return Math.min(max, Math.max(-max, Number(value)));
}
