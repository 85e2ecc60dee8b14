/**
 * Formats rows as a table with aligned columns.
 * @param notes optional text appended to each row; does not affect column widths.
 */
export function formatTable(
  heading: readonly string[],
  rows: readonly (readonly string[])[],
  notes: readonly (string | null)[] = [],
): string {
  const widths = heading.map((name, column) =>
    Math.max(name.length, ...rows.map((cells) => cells[column]?.length ?? 0)),
  );
  const lines = [heading, ...rows].map((cells, line) => {
    const padded = cells.map((cell, column) => cell.padEnd(widths[column]!)).join("  ");
    const note = notes[line - 1] ?? null;
    return `${note === null ? padded.trimEnd() : `${padded}  ${note}`}\n`;
  });
  return lines.join("");
}
