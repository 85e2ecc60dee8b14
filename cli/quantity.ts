/** Flags whose value is an integer with a unit. */

import { KiB, MiB } from "../lib/bytes.js";
import { UsageError } from "./commandLine.js";

export const timeUnits = { ms: 1, s: 1_000, m: 60_000, h: 3_600_000, d: 86_400_000 };
export const sizeUnits = { "": 1, KiB, MiB, GiB: 1024 * MiB };

export function parseQuantity(
  flag: string,
  text: string | undefined,
  units: Readonly<Record<string, number>>,
  example: string,
): number | undefined {
  if (text === undefined) return undefined;
  const [, digits, unit = ""] = /^(\d+)([A-Za-z]*)$/.exec(text) ?? [];
  const quantity = Number(digits) * (units[unit] ?? Number.NaN);
  if (quantity > 0 && Number.isSafeInteger(quantity)) return quantity;
  throw new UsageError(`${flag} must be a positive integer and a unit, such as ${example}`);
}
