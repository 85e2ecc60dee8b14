import { useState } from "preact/hooks";
import type {
  Latency,
  Overview,
  Point,
  Series,
  TimelineEvent,
} from "../../../cluster/admin/apiTypes.js";
import { usePolled } from "../api.js";
import { Card } from "../card.js";
import { clockTime, count, latency } from "../format.js";
import { RequestFailure } from "../requestFailure.js";
import { Graph } from "./graph.js";

const pollMs = 5000;
const minuteMs = 60_000;

/** The values displayed for one point in time, past or current. */
type Moment = Pick<Point, "put" | "stages" | "writesPerS" | "readsPerS">;

const latencies: Readonly<Record<string, (moment: Moment) => Latency>> = {
  Total: ({ put }) => put,
  Queue: ({ stages }) => findStage(stages, "queue"),
  Disk: ({ stages }) => findStage(stages, "disk"),
  Replication: ({ stages }) => findStage(stages, "network"),
  Apply: ({ stages }) => findStage(stages, "apply"),
};

const rates: Readonly<Record<string, (moment: Moment) => number | null>> = {
  Writes: ({ writesPerS }) => writesPerS,
  Reads: ({ readsPerS }) => readsPerS,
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
  const series = usePolled<Series>("api/series", pollMs);
  const points = series.value?.points ?? [];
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
  const period = past === undefined ? `now and last ${minutes} min` : `at ${clockTime(past.atMs)}`;
  return (
    <div class="row">
      <Card title="Write latency" note={period}>
        <RequestFailure {...series} />
        <table
          class="load"
          tabIndex={0}
          aria-label="Write latency by stage. The left and right arrow keys select a time."
          onKeyDown={({ key }) => choose(moveSelection(key, chosen, points.length))}
        >
          <thead>
            <tr>
              <th scope="col">Stage</th>
              <th scope="col">
                <span class="swatch area" /> p50
              </th>
              <th scope="col">
                <span class="swatch" /> p99
              </th>
              <td>
                <TimeAxis minutes={minutes} />
              </td>
            </tr>
          </thead>
          <tbody>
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
        </table>
        {elections.length > 0 && <p class="legend">Dashed lines mark leader elections.</p>}
      </Card>
      <Card title="Requests" note={period} class="rates">
        <RequestFailure {...series} />
        {Object.entries(rates).map(([title, of]) => (
          <div key={title}>
            <p class="quiet">{title} per second</p>
            <b>{count(of(shown))}</b>
            <Graph
              {...common}
              line={points.map(of)}
              area={points.map((point) => of(point) ?? 0)}
              max={roundUp(Math.max(10, ...points.map((point) => of(point) ?? 0)))}
              format={count}
            />
          </div>
        ))}
      </Card>
    </div>
  );
}

/** Axis labels, aligned with the grid lines of the graphs below. */
function TimeAxis({ minutes }: { readonly minutes: number }) {
  return (
    <div class="axis">
      {[3, 2, 1]
        .map((thirds) => `−${(minutes * thirds) / 3} min`)
        .concat("now")
        .map((label) => (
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
