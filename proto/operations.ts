/**
 * Operations of `kvServerRpc`, inherited from the C++ implementation. This set is frozen: new operations belong
 * in the `KeyValue` service (see docs/README.md).
 */

import { equalBytes } from "../lib/bytes.js";

const encoder = new TextEncoder();

/** The write operations and their encoded names in `PutAppendArgs.Op`. */
export const writes = { Put: encoder.encode("Put"), Append: encoder.encode("Append") } as const;
export type Write = keyof typeof writes;
const allWrites = Object.keys(writes) as Write[];

/** The operations in the log of a C++-compatible cluster. C++ nodes may log unknown ones. */
export type OpName = Write | "Get" | "OpenSession" | "CloseSession" | "Unknown";

/** Parses `PutAppendArgs.Op`. Returns null for an unknown operation. */
export function parseWriteOp(name: Uint8Array): Write | null {
  for (const write of allWrites) if (equalBytes(name, writes[write])) return write;
  return null;
}
