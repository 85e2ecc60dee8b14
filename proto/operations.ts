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

/** The operations that a client can request. */
export type ClientOperation = Write | "Get" | "OpenSession";

/** The array index is the operation's code in the log. C++ nodes may log unknown operations. */
export const operations = [
  "Unknown",
  "Put",
  "Append",
  "Get",
  "OpenSession",
  "CloseSession",
] as const satisfies readonly (ClientOperation | "CloseSession" | "Unknown")[];
export type OpName = (typeof operations)[number];

/** The subset of the store that `applyWrite` uses. */
export interface KeyValueData {
  peek(key: Uint8Array): Uint8Array | undefined;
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

/** Returns true if the write grows the data, and must therefore be rejected when storage is full. */
export function growsData(
  data: KeyValueData,
  operation: OpName,
  key: Uint8Array,
  value: Uint8Array,
): boolean {
  if (operation !== "Put") return true;
  const old = data.peek(key);
  return old === undefined || value.length > old.length;
}
