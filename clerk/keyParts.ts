/** Builds a key from several parts. Applications store these keys, so the encoding must never change. */

import { formatValue } from "../lib/errors.js";
import { invalidArgument } from "./clerkError.js";

/** The digits of `Number.MAX_SAFE_INTEGER`. */
const numberDigits = 16;

/**
 * Joins parts into a key. Keys sort part by part, numbers sort by value, and `{ prefix: toKey("a") }` selects the keys
 * whose first part is exactly "a". A string may contain any character.
 *
 * ```ts
 * toKey("C# jobs", 9); // "C%23%20jobs#0000000000000009#"
 * ```
 * @throws ClerkError INVALID_ARGUMENT for a part that is neither a string nor a non-negative safe integer.
 */
export function toKey(...parts: (string | number)[]): string {
  return parts.map((part) => `${encodePart(part)}#`).join("");
}

/**
 * Splits a result of `toKey` into its parts. A number is returned as a string with leading zeros: pass it to `Number`.
 * @throws ClerkError INVALID_ARGUMENT for a key that `toKey` can't have produced.
 */
export function fromKey(key: string): string[] {
  if (typeof key === "string") {
    const parts = key.split("#").slice(0, -1).map(decodePart);
    if (toKey(...parts) === key) return parts;
  }
  throw invalidArgument(`fromKey expects a string that toKey returned, not ${formatValue(key)}`);
}

function encodePart(part: string | number): string {
  // Every character that remains sorts after the "#" that ends the part.
  if (typeof part === "string")
    return part.replace(/[\0-%]/g, (char) => `%${Buffer.from(char).toString("hex")}`);
  if (Number.isSafeInteger(part) && part >= 0) return `${part}`.padStart(numberDigits, "0");
  throw invalidArgument(
    `toKey expects each part to be a string or a non-negative safe integer, not ${formatValue(part)}`,
  );
}

function decodePart(part: string): string {
  return part.replace(/%([\da-f]{2})/g, (_, hex: string) => Buffer.from(hex, "hex").toString());
}
