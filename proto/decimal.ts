/** The integers of `add` and of "number" comparisons, which are stored in decimal. */

import { toLatin1 } from "../lib/bytes.js";

const decimalInteger = /^(0|-?[1-9][0-9]{0,15})$/;
/** Maximum length of a safe integer in decimal, including the sign. */
const maxDigits = 17;

/** Returns 0 if `value` is missing, and null unless it is a safe integer in decimal. */
export function parseInteger(value: Uint8Array | undefined): number | null {
  const text = value === undefined ? "0" : value.length > maxDigits ? "" : toLatin1(value);
  return decimalInteger.test(text) && Number.isSafeInteger(Number(text)) ? Number(text) : null;
}

/** Adds to a decimal integer, or to 0 if `value` is missing. Returns null unless both it and the sum are safe integers. */
export function addInteger(value: Uint8Array | undefined, amount: number): Uint8Array | null {
  const stored = parseInteger(value);
  if (stored === null || !Number.isSafeInteger(stored + amount)) return null;
  return Buffer.from(String(stored + amount), "latin1");
}
