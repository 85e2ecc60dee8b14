/** The output formats of `cron` and `queue`. */

import { escapeControls, printableJson } from "../../lib/escape.js";
import { formatTable } from "../table.js";

export type Row = readonly (string | number)[];

export function formatLines(items: readonly object[]): string {
  return items.map((item) => `${printableJson(item)}\n`).join("");
}

export function formatRows(
  heading: readonly string[],
  rows: readonly Row[],
  notes?: readonly (string | null)[],
): string {
  return formatTable(heading, rows.map(escapeCells), notes);
}

/** The cells come from the store, so they may contain control characters. */
export function escapeCells(row: Row): string[] {
  return row.map((cell) => escapeControls(String(cell)));
}

export function formatTime(ms = Number.NaN): string {
  const date = new Date(ms);
  return Number.isNaN(date.getTime()) ? "-" : date.toISOString().replace(".000", "");
}
