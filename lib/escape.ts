/** Escaping of untrusted bytes and text for terminal output and command-line input. */

import { toLatin1 } from "./bytes.js";

/**
 * Escapes bytes into a single token. Printable ASCII is kept as is; backslashes, spaces and all other bytes are written
 * as \xNN.
 */
export function escapeBytes(bytes: Uint8Array): string {
  return toLatin1(bytes).replaceAll(/[^\x21-\x5b\x5d-\x7e]/g, escapeOne);
}

/**
 * Parses text in which \xNN denotes one byte and everything else is UTF-8. Returns null for any other backslash
 * sequence.
 */
export function unescapeBytes(text: string): Uint8Array | null {
  const parts = text.split(/\\x([0-9a-f]{2})/i);
  if (parts.some((part) => part.includes("\\"))) return null;
  // The odd-numbered parts are the captured hex digits.
  return Buffer.concat(parts.map((part, at) => Buffer.from(part, at % 2 === 0 ? "utf8" : "hex")));
}

const controls = /[\p{Cc}\p{Zl}\p{Zp}\p{Bidi_Control}]/gu;

/**
 * Sanitizes untrusted text for a terminal: control and bidirectional formatting characters become \xNN or \uNNNN,
 * unless listed in `except`.
 */
export function escapeControls(text: string, except = ""): string {
  return text.replaceAll(controls, (character) =>
    except.includes(character) ? character : escapeOne(character),
  );
}

/** Like `JSON.stringify`, but also escapes the same characters as `escapeControls`. */
export function printableJson(value: unknown): string {
  return JSON.stringify(value).replaceAll(
    controls,
    (character) => `\\u${character.charCodeAt(0).toString(16).padStart(4, "0")}`,
  );
}

function escapeOne(character: string): string {
  const code = character.charCodeAt(0).toString(16);
  return code.length > 2 ? `\\u${code.padStart(4, "0")}` : `\\x${code.padStart(2, "0")}`;
}

const maxQuotedKeyBytes = 200;

/** Quotes a key for an error message, escaped and truncated. */
export function quoteKey(key: Uint8Array): string {
  const ellipsis = key.length > maxQuotedKeyBytes ? "..." : "";
  return `"${escapeBytes(key.subarray(0, maxQuotedKeyBytes))}${ellipsis}"`;
}
