/**
 * The operations of the original's service, `kvServerRpc`, as the service, the log and the dump tool know
 * them. They do not grow any more: docs/README.md says how to add one to the service `KeyValue`.
 */
import { equalBytes } from "../lib/bytes.js";
import { replicated } from "./limits.js";

const encoder = new TextEncoder();

/** The operations that change a key, each with its name in `PutAppendArgs.Op`. */
export const writes = { Put: encoder.encode("Put"), Append: encoder.encode("Append") } as const;
export type Write = keyof typeof writes;
const allWrites = Object.keys(writes) as Write[];

/** What a client can ask a server for. */
export type ClientOperation = Write | "Get" | "OpenSession";

/** The index of an operation is its number in the log. C++ nodes may log unknown operations. */
export const operations = [
  "Unknown",
  "Put",
  "Append",
  "Get",
  "OpenSession",
  "CloseSession",
] as const satisfies readonly (ClientOperation | "CloseSession" | "Unknown")[];
export type OpName = (typeof operations)[number];

/** The data of the state machine, as far as a write needs it. */
export interface KeyValueData {
  peek(key: Uint8Array): Uint8Array | undefined;
  put(key: Uint8Array, value: Uint8Array): void;
  /** False, and nothing has changed, when the value would become longer than `maxValueBytes`. */
  append(key: Uint8Array, value: Uint8Array, maxValueBytes: number): boolean;
}

/** The write that `PutAppendArgs.Op` names, or null. */
export function writeNamed(name: Uint8Array): Write | null {
  for (const write of allWrites) if (equalBytes(name, writes[write])) return write;
  return null;
}

/** Carries out a write. False, and nothing has changed, when key or value would be too large. */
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

/** Whether a write makes the data larger, so that a server without room must refuse it. */
export function needsRoom(
  data: KeyValueData,
  operation: OpName,
  key: Uint8Array,
  value: Uint8Array,
): boolean {
  if (operation !== "Put") return true;
  const old = data.peek(key);
  return old === undefined || value.length > old.length;
}
