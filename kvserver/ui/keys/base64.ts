/** Converts keys to base64url, the encoding used by the admin API. */

/** Encodes a key entered by the user. \xNN denotes one byte; all other text is UTF-8. */
export function encodeKey(typed: string): string {
  const parts = typed.split(/\\x([0-9a-f]{2})/i);
  // Odd-numbered parts are the captured hex digits.
  const bytes = parts.flatMap((part, at) =>
    at % 2 === 0 ? [...new TextEncoder().encode(part)] : [Number.parseInt(part, 16)],
  );
  // `btoa` takes a binary string with one character per byte.
  const latin1 = bytes.map((byte) => String.fromCharCode(byte)).join("");
  return btoa(latin1).replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
}
