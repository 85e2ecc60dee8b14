/** Encodings of keys and values in arguments and output: UTF-8, hexadecimal or escaped. */

import { isUtf8 } from "node:buffer";
import { escapeBytes, escapeControls, quoteKey, unescapeBytes } from "../../lib/escape.js";
import { reservedRange } from "../../proto/keyValue.js";
import { UsageError } from "../commandLine.js";

/** With neither flag, keys and values are UTF-8. */
export interface Notation {
  readonly hex?: boolean | undefined;
  readonly escaped?: boolean | undefined;
}

/** @throws UsageError if `text` is not valid in the given notation. */
export function parseBytes(text: string, { hex, escaped }: Notation): Uint8Array {
  // Node.js replaces invalid UTF-8 in command-line arguments with U+FFFD.
  if (text.includes("\ufffd")) {
    const problem = "contains invalid UTF-8";
    throw new UsageError(
      `${quoted(text)} ${problem}; use --escaped and encode such bytes as \\xNN`,
    );
  }
  if (escaped === true) {
    const bytes = unescapeBytes(text);
    if (bytes !== null) return bytes;
    throw new UsageError(`unescaped backslash in ${quoted(text)}; escape it as \\x5c`);
  }
  if (hex !== true) return Buffer.from(text, "utf8");
  if (/^([0-9a-f]{2})*$/i.test(text)) return Buffer.from(text, "hex");
  throw new UsageError(`invalid hex string ${quoted(text)}`);
}

/**
 * Parses a hexadecimal lease ID.
 * @throws UsageError also if the ID is empty, because the key would then never expire.
 */
export function parseLeaseId(text: string): Uint8Array {
  if (text === "") throw new UsageError("empty lease ID");
  return parseBytes(text, { hex: true });
}

/**
 * Encodes bytes losslessly, for machine-readable output.
 * @param key if `bytes` is a value, its key. An error names that instead, because the value may be a secret.
 * @throws Error if the notation can't represent `bytes`.
 */
export function encodeBytes(bytes: Buffer, notation: Notation, key?: Buffer): string {
  if (notation.hex === true) return bytes.toString("hex");
  if (notation.escaped === true) return escapeBytes(bytes);
  if (isUtf8(bytes)) return bytes.toString("utf8");
  const subject =
    key === undefined ? `the key ${quoteKey(bytes)}` : `the value of ${quoteKey(key)}`;
  throw new Error(`${subject} is not UTF-8; use --hex or --escaped`);
}

/** Formats bytes for display on a single line, with terminal control characters escaped. */
export function displayBytes(bytes: Buffer, notation: Notation): string {
  const isText = notation.hex !== true && notation.escaped !== true && isUtf8(bytes);
  if (isText) return escapeControls(bytes.toString("utf8"));
  return notation.hex === true ? bytes.toString("hex") : escapeBytes(bytes);
}

export function quoted(text: string): string {
  return JSON.stringify(shorten(text));
}

export function shorten(text: string): string {
  return text.length > 100 ? `${text.slice(0, 100)}...` : text;
}

export function formatKeyCount(count: number): string {
  return count === 1 ? "1 key" : `${count} keys`;
}

export function startsWith(key: Uint8Array, prefix: Uint8Array): boolean {
  return prefix.every((byte, at) => key[at] === byte);
}

export function isReserved(key: Uint8Array): boolean {
  return startsWith(key, reservedRange.key);
}

/** Whether a listing of `prefix` includes `key`. */
export function isListed(key: Uint8Array, prefix: Uint8Array): boolean {
  return startsWith(key, prefix) && (!isReserved(key) || isReserved(prefix));
}

/** Returns the prefix of the jobs, schedules and locks that belong to `prefix`. */
export function toReserved(prefix: Uint8Array): Buffer {
  return Buffer.concat([reservedRange.key, prefix]);
}
