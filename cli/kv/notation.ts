/** Encodings of keys and values in arguments and output: UTF-8, hexadecimal or escaped. */

import { isUtf8 } from "node:buffer";
import { escapeBytes, escapeControls, unescapeBytes } from "../../lib/escape.js";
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
 * @throws Error if the notation can't represent `bytes`.
 */
export function encodeBytes(bytes: Buffer, notation: Notation): string {
  if (notation.hex === true) return bytes.toString("hex");
  if (notation.escaped === true) return escapeBytes(bytes);
  if (isUtf8(bytes)) return bytes.toString("utf8");
  throw new Error(`${escapeBytes(bytes.subarray(0, 100))} is not UTF-8; use --hex or --escaped`);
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
