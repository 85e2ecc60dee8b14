/** Formats verdicts as text. */

import { drawingDefaults } from "./limits.js";
import type { Operation } from "./operation.js";
import type { Verdict } from "./verdict.js";

/** Returns the value after applying `operations` in order; `undefined` for a missing key. */
export function valueAfter(operations: readonly Operation[]): Uint8Array | undefined {
  const start = operations.findLastIndex(({ kind }) => kind === "put");
  const parts: Uint8Array[] = [];
  for (const operation of operations.slice(Math.max(start, 0))) {
    if (operation.kind !== "get") parts.push(operation.value);
  }
  return parts.length > 0 ? Buffer.concat(parts) : undefined;
}

/** Returns a human-readable summary. */
export function explain(verdict: Verdict): string {
  const count = verdict.verdict === "legal" ? verdict.operations : verdict.operations.length;
  if (verdict.verdict === "legal") {
    return `${count} operations on ${verdict.keys} keys are linearizable`;
  }
  const key = showBytes(verdict.key);
  if (verdict.verdict === "undecided") {
    return `key ${key}: undecided, ${verdict.limit} reached after ${verdict.steps} steps`;
  }
  const { unexplained, linearized, value } = verdict;
  return (
    `key ${key}: ${describe(unexplained)} by ${unexplained.client} cannot be linearized. ` +
    `The earlier results have a linearization of ${linearized.length} operations that ` +
    `yields ${showBytes(value)}, but no linearization also explains this result`
  );
}

/** Formats an operation, for example `put "a"` or `get = "ab"`. */
export function describe(operation: Operation, maxBytes?: number): string {
  if (operation.kind !== "get") return `${operation.kind} ${showBytes(operation.value, maxBytes)}`;
  if (operation.outcome !== "ok") return "get";
  return `get = ${showBytes(operation.output, maxBytes)}`;
}

/** Quotes a value, escapes non-printable bytes as \xNN, and elides the middle of a long value. */
export function showBytes(
  bytes: Uint8Array | undefined,
  maxBytes: number = drawingDefaults.maxShownValueBytes,
): string {
  if (bytes === undefined) return "(missing)";
  if (bytes.length <= maxBytes) return `"${printable(bytes)}"`;
  const half = maxBytes >>> 1;
  const left = bytes.length - 2 * half;
  const end = printable(bytes.subarray(bytes.length - half));
  return `"${printable(bytes.subarray(0, half))}"..${left} bytes.."${end}"`;
}

function printable(bytes: Uint8Array): string {
  let text = "";
  for (const byte of bytes) {
    const isPlain = byte >= 0x20 && byte < 0x7f && byte !== 0x22 && byte !== 0x5c;
    text += isPlain ? String.fromCharCode(byte) : `\\x${byte.toString(16).padStart(2, "0")}`;
  }
  return text;
}
