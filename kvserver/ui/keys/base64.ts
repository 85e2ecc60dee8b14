/** Converts between the displayed text of a key and base64url, the encoding used by the admin API. */

import { formatKey, parseKey, toBinaryString } from "../../api/admin/keyText.js";

/** A node accepts 16 KiB of HTTP headers, which include the URL. */
export const maxQueryLength = 15_000;

export function encodeKey(text: string, parse = parseKey): string {
  const base64 = btoa(toBinaryString(parse(text)));
  return base64.replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
}

/** Returns an empty string for invalid input, such as that of a truncated link. */
export function decodeKey(base64: string): string {
  try {
    const binary = atob(base64.replaceAll("-", "+").replaceAll("_", "/"));
    return formatKey(Uint8Array.from(binary, (character) => character.charCodeAt(0)));
  } catch {
    return "";
  }
}
