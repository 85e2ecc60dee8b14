/** Lays out the operations of a visualization. */

import { describe } from "./explain.js";
import { drawingDefaults } from "./limits.js";
import type { Operation } from "./operation.js";

export interface Bar {
  readonly operation: Operation;
  readonly label: string;
  left: number;
  /** The right edge of the drawing if the operation has not returned. */
  right: number;
  row: number;
}

export interface Lane {
  readonly client: string;
  readonly row: number;
}

export interface Timeline {
  readonly bars: ReadonlyMap<Operation, Bar>;
  readonly lanes: readonly Lane[];
  readonly rows: number;
  /** In pixels. */
  readonly width: number;
}

const eventPx = 12;
const characterPx = 6.7;
const paddingPx = 12;

/** @param rankOf the 1-based position in the linearization, or 0 if the operation is not linearized. */
export function layOut(
  operations: readonly Operation[],
  rankOf: (operation: Operation) => number,
): Timeline {
  const bars = new Map<Operation, Bar>();
  for (const operation of operations) {
    const rank = rankOf(operation);
    const text = describe(operation, drawingDefaults.maxShownLabelBytes);
    const label = rank > 0 ? `${rank}: ${text}` : text;
    bars.set(operation, { operation, label, left: 0, right: 0, row: 0 });
  }
  const width = placeInTime([...bars.values()]);
  const { lanes, rows } = placeInLanes([...bars.values()]);
  return { bars, lanes, rows, width };
}

/**
 * Events are evenly spaced rather than to scale, so that overlaps are visible. Bars are widened to fit their labels.
 */
function placeInTime(bars: readonly Bar[]): number {
  const events = bars.flatMap((bar) => [
    { bar, isReturn: false, time: bar.operation.callTime },
    { bar, isReturn: true, time: bar.operation.returnTime },
  ]);
  // On a tie, calls come first, as in the checker; `sort` is stable.
  events.sort((a, b) =>
    a.time === b.time ? Number(a.isReturn) - Number(b.isReturn) : a.time < b.time ? -1 : 1,
  );
  let x = 0;
  for (const { bar, isReturn } of events) {
    x += eventPx;
    if (isReturn) {
      x = Math.max(x, bar.left + Math.ceil(bar.label.length * characterPx) + paddingPx);
      bar.right = x;
    } else {
      bar.left = x;
    }
  }
  for (const bar of bars) if (bar.operation.returnTime === Infinity) bar.right = x;
  return x + eventPx;
}

/** Each client gets a lane, with one row per concurrent operation. */
function placeInLanes(bars: readonly Bar[]): { lanes: Lane[]; rows: number } {
  const lanes: Lane[] = [];
  let rows = 0;
  const clients = [...new Set(bars.map(({ operation }) => operation.client))];
  for (const client of clients.sort((a, b) => a.localeCompare(b, "en", { numeric: true }))) {
    lanes.push({ client, row: rows });
    const ends: number[] = [];
    const own = bars.filter(({ operation }) => operation.client === client);
    for (const bar of own.sort((a, b) => a.left - b.left)) {
      const free = ends.findIndex((end) => end < bar.left);
      const row = free < 0 ? ends.length : free;
      ends[row] = bar.right;
      bar.row = rows + row;
    }
    rows += ends.length;
  }
  return { lanes, rows };
}
