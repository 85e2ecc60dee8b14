import { useState } from "preact/hooks";
import type { Latency, Overview, Point, Series, TimelineEvent } from "../../cluster/admin/types.js";
import { clockTime, count, latency } from "../format.js";
import { usePolled } from "../api.js";
import { Graph } from "./graph.js";

const pollMs = 5000;
const minuteMs = 60_000;

/** The values displayed for one point in time, past or current. */
type Moment = Pick<Point, "put" | "stages" | "writesPerS" | "readsPerS">;

const latencies: Readonly<Record<string, (moment: Moment) => Latency>> = {
  total: ({ put }) => put,
  queue: ({ stages }) => findStage(stages, "queue"),
  disk: ({ stages }) => findStage(stages, "disk"),
  replication: ({ stages }) => findStage(stages, "network"),
  apply: ({ stages }) => findStage(stages, "apply"),
};

const rates: Readonly<Record<string, (moment: Moment) => number>> = {
  writes: ({ writesPerS }) => writesPerS,
  reads: ({ readsPerS }) => readsPerS,
};

interface LoadProps {
  readonly overview: Overview;
  readonly events: readonly TimelineEvent[];
}

/**
 * Charts of recent write latency by stage, and of request rates. All latency charts share one scale, so the
 * dominant stage is easy to spot.
 */
export function Load({ overview, events }: LoadProps) {
  const points = usePolled<Series>("api/series", pollMs).value?.points ?? [];
  const [chosen, choose] = useState<number | null>(null);
  const past = chosen === null ? undefined : points[chosen];
  const shown: Moment = past ?? { ...overview, ...overview.rates };
  const times = points.map(({ atMs }) => atMs);
  const [first = 0, last = 0] = [times[0], times.at(-1)];
  // Use a shorter time axis while a recently started node has few samples.
  const minutes = last - first < 3 * minuteMs ? 3 : 15;
  const elections = events
    .filter(({ kind }) => kind === "election")
    .map(({ atMs }) => atMs)
    .filter((atMs) => atMs > last - minutes * minuteMs && atMs < last);
  const maxLatency = roundUp(Math.max(1, ...points.map(({ put }) => put.p99Ms)));
  const common = { shownMs: minutes * minuteMs, times, marks: elections, chosen, choose };
  return (
    <section>
      <h2>
        Last {minutes} minutes
        <small>
          {past !== undefined && `At ${clockTime(past.atMs)}. `}
          {elections.length > 0 && "Dashed lines mark leader elections."}
        </small>
      </h2>
      <table
        class="load"
        tabIndex={0}
        aria-label="Latency and load. The left and right arrow keys select a time."
        onKeyDown={({ key }) => choose(moveSelection(key, chosen, points.length))}
      >
        <tbody>
          <tr>
            <th scope="col">Write latency</th>
            <th scope="col">p50</th>
            <th scope="col">p99</th>
            <th>
              <TimeAxis minutes={minutes} />
            </th>
          </tr>
          {Object.entries(latencies).map(([title, of]) => (
            <tr key={title}>
              <th scope="row">{title}</th>
              <td>{latency(of(shown).p50Ms)}</td>
              <td>{latency(of(shown).p99Ms)}</td>
              <td>
                <Graph
                  {...common}
                  line={points.map((point) => of(point).p99Ms)}
                  area={points.map((point) => of(point).p50Ms)}
                  max={maxLatency}
                  format={latency}
                />
              </td>
            </tr>
          ))}
        </tbody>
        <tbody>
          <tr>
            <th scope="col">Requests per second</th>
            <th colSpan={3} />
          </tr>
          {Object.entries(rates).map(([title, of]) => (
            <tr key={title}>
              <th scope="row">{title}</th>
              <td />
              <td>{count(of(shown))}</td>
              <td>
                <Graph
                  {...common}
                  line={points.map(of)}
                  max={roundUp(Math.max(10, ...points.map(of)))}
                  format={count}
                />
              </td>
            </tr>
          ))}
        </tbody>
      </table>
    </section>
  );
}

/** Axis labels, aligned with the grid lines of the graphs below. */
function TimeAxis({ minutes }: { readonly minutes: number }) {
  return (
    <div class="axis">
      {[`${minutes} min`, `${(minutes * 2) / 3}`, `${minutes / 3}`, "now"].map((label) => (
        <span key={label}>{label}</span>
      ))}
    </div>
  );
}

function findStage(stages: Point["stages"], name: Point["stages"][number]["name"]): Latency {
  return stages.find((stage) => stage.name === name) ?? { p50Ms: 0, p99Ms: 0 };
}

/** Rounds up to 1, 2 or 5 times a power of ten, to keep a graph's scale stable. */
function roundUp(value: number): number {
  const power = 10 ** Math.floor(Math.log10(value));
  return [1, 2, 5, 10].map((digit) => digit * power).find((round) => round >= value) ?? value;
}

/** The arrow keys move the selected sample; any other key clears the selection. */
function moveSelection(key: string, chosen: number | null, length: number): number | null {
  const step = key === "ArrowLeft" ? -1 : key === "ArrowRight" ? 1 : null;
  if (step === null || length === 0) return null;
  return Math.min(length - 1, Math.max(0, (chosen ?? length) + step));
}
