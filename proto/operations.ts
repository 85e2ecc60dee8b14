/**
 * Operations of `kvServerRpc`, inherited from the C++ implementation. This set is frozen: new operations belong
 * in the `KeyValue` service (see docs/README.md).
 */
import { equalBytes } from "../lib/bytes.js";
import { replicated } from "./limits.js";

const encoder = new TextEncoder();

/** The write operations and their encoded names in `PutAppendArgs.Op`. */
export const writes = { Put: encoder.encode("Put"), Append: encoder.encode("Append") } as const;
export type Write = keyof typeof writes;
const allWrites = Object.keys(writes) as Write[];

/** The operations in the log of a C++-compatible cluster. C++ nodes may log unknown ones. */
export type OpName = Write | "Get" | "OpenSession" | "CloseSession" | "Unknown";

/** The subset of the store that `applyWrite` uses. */
export interface KeyValueData {
  put(key: Uint8Array, value: Uint8Array): void;
  /** Returns false, leaving the value unchanged, if the result would exceed `maxValueBytes`. */
  append(key: Uint8Array, value: Uint8Array, maxValueBytes: number): boolean;
}

/** Parses `PutAppendArgs.Op`. Returns null for an unknown operation. */
export function parseWriteOp(name: Uint8Array): Write | null {
  for (const write of allWrites) if (equalBytes(name, writes[write])) return write;
  return null;
}

/** Applies a write. Returns false, without modifying the data, if the key or value would be too large. */
export function applyWrite(
  data: KeyValueData,
  write: Write,
  key: Uint8Array,
  value: Uint8Array,
): boolean {
  const { maxKeyBytes, maxValueBytes } = replicated;
  if (key.length > maxKeyBytes) return false;
  switch (write) {
    case "Put":
      if (value.length > maxValueBytes) return false;
      data.put(key, value);
      return true;
    case "Append":
      return data.append(key, value, maxValueBytes);
    default:
      return write satisfies never;
  }
}
