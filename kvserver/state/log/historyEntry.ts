/**
 * The History entry compacts the history and changes its retention. After the common head (see `entries.ts`), it has
 * four f64: the revision to compact at, and the fields of `Retention`. Each is 0 if it does not change.
 */
import { headBytes, withHead } from "../../../cluster/commandHead.js";
import { historyKind } from "./entries.js";

/** A field is 0 until it is first set. */
export interface Retention {
  /** The policy that an administrator has chosen. Only the leader acts on it: see `Compactor`. */
  readonly maxAgeMs: number;
  readonly maxBytes: number;
  /** The size limit that every replica enforces: `maxBytes`, or less if the nodes lack the memory. */
  readonly limitBytes: number;
}

export const noRetention: Retention = { maxAgeMs: 0, maxBytes: 0, limitBytes: 0 };

export interface HistoryEntry extends Retention {
  readonly revision: number;
}

const fields = ["revision", "maxAgeMs", "maxBytes", "limitBytes"] as const;
const fieldBytes = 8;

export function encodeHistoryEntry(logTimeMs: number, entry: Partial<HistoryEntry>): Uint8Array {
  const command = withHead(historyKind, logTimeMs, fields.length * fieldBytes);
  const body = new DataView(command.buffer, command.byteOffset + headBytes);
  for (const [i, name] of fields.entries()) body.setFloat64(i * fieldBytes, entry[name] ?? 0, true);
  return command;
}

export function decodeHistoryEntry(command: Uint8Array): HistoryEntry {
  const body = new DataView(command.buffer, command.byteOffset + headBytes);
  const get = (i: number): number => body.getFloat64(i * fieldBytes, true);
  return { revision: get(0), maxAgeMs: get(1), maxBytes: get(2), limitBytes: get(3) };
}
