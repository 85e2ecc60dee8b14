interface GraphProps {
  /** Time span of the x-axis. */
  readonly shownMs: number;
  /** Sample times, in milliseconds since the Unix epoch. */
  readonly times: readonly number[];
  /** Null is unknown, and leaves a gap. */
  readonly line: readonly (number | null)[];
  readonly area: readonly number[];
  readonly max: number;
  readonly format: (value: number) => string;
  /** Times to mark with a vertical line. */
  readonly marks: readonly number[];
  /** Index of the selected sample, shared by all graphs. */
  readonly chosen: number | null;
  readonly choose: (at: number | null) => void;
}

/** A line and area chart. Hidden from screen readers, because its values are shown as text next to it. */
export function Graph(props: GraphProps) {
  const { shownMs, times, line, area, max, format, marks, chosen, choose } = props;
  const end = times.at(-1) ?? 0;
  const start = end - shownMs;
  const x = (at: number): string => ((100 * (at - start)) / shownMs).toFixed(2);
  const point = (value: number, at: number): string =>
    `${x(times[at]!)} ${(100 - (100 * value) / max).toFixed(1)}`;
  const linePath = line
    .map((value, at) =>
      value === null ? "" : `${(line[at - 1] ?? null) === null ? "M" : "L"}${point(value, at)}`,
    )
    .join("");
  const vertical = (at: number): string => `M${x(at)} 0V100`;
  const grid = [1, 2].map((third) => vertical(end - (third * shownMs) / 3)).join("");
  const isShown = times.length > 1;

  const follow = ({ clientX, currentTarget }: PointerEvent): void => {
    const { left, width } = (currentTarget as Element).getBoundingClientRect();
    const at = start + (shownMs * (clientX - left)) / width;
    const next = times.findIndex((time) => time >= at);
    choose(next < 0 ? null : next);
  };
  return (
    <div class="graph" aria-hidden="true">
      <svg
        viewBox="0 0 100 100"
        preserveAspectRatio="none"
        onPointerMove={follow}
        onPointerLeave={() => choose(null)}
      >
        {isShown && (
          <path class="area" d={`M${x(times[0]!)} 100L${area.map(point).join("L")}L100 100Z`} />
        )}
        <path class="grid" d={`M0 50H100M0 100H100${grid}`} />
        {isShown && <path class="line" d={linePath} />}
        <path class="marks" d={marks.map(vertical).join("")} />
        {chosen !== null && <path class="chosen" d={vertical(times[chosen] ?? end)} />}
      </svg>
      <span>{format(max / 2)}</span>
    </div>
  );
}
