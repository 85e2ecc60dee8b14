import type { ComponentChildren } from "preact";

interface TableProps {
  readonly columns: readonly string[];
  readonly ifEmpty?: string;
  readonly rows: readonly {
    readonly key: string;
    readonly cells: readonly ComponentChildren[];
  }[];
}

/** A responsive table: on narrow screens, each row becomes a block and each cell is labeled with its column. */
export function Table({ columns, rows, ifEmpty }: TableProps) {
  if (rows.length === 0) return <p class="quiet">{ifEmpty}</p>;
  return (
    <table class="records">
      <thead>
        <tr>
          {columns.map((column) => (
            <th key={column} scope="col">
              {column}
            </th>
          ))}
        </tr>
      </thead>
      <tbody>
        {rows.map(({ key, cells }) => (
          <tr key={key}>
            {cells.map((cell, at) => (
              <td key={columns[at]} data-column={columns[at]}>
                {cell}
              </td>
            ))}
          </tr>
        ))}
      </tbody>
    </table>
  );
}
