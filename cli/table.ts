/** A longer cell shifts the rest of its own row. If it widened its column, every other row would grow by its length. */
const maxColumnWidth = 80;

/** Returns the width that `column` needs for `rows`, and at least `minWidth`. */
export function getColumnWidth(
  rows: readonly (readonly string[])[],
  column: number,
  minWidth: number,
): number {
  let width = minWidth;
  for (const cells of rows) {
    const length = cells[column]?.length ?? 0;
    if (length <= maxColumnWidth) width = Math.max(width, length);
  }
  return width;
}

/**
 * Formats rows as a table with aligned columns.
 * @param notes optional text appended to each row; does not affect column widths.
 */
export function formatTable(
  heading: readonly string[],
  rows: readonly (readonly string[])[],
  notes: readonly (string | null)[] = [],
): string {
  const widths = heading.map((name, column) => getColumnWidth(rows, column, name.length));
  const lines = [heading, ...rows].map((cells, line) => {
    const padded = cells.map((cell, column) => cell.padEnd(widths[column]!)).join("  ");
    const note = notes[line - 1] ?? null;
    return `${note === null ? padded.trimEnd() : `${padded}  ${note}`}\n`;
  });
  return lines.join("");
}
