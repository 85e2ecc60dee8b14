import { useState } from "preact/hooks";
import type {
  Latency,
  Overview,
  Point,
  Series,
  TimelineEvent,
} from "../../kvserver/admin/api/types.js";
import { clockTime, count, latency } from "../format.js";
import { usePolled } from "../node.js";
import { Graph } from "./graph.js";

const pollMs = 5000;
const minuteMs = 60_000;

/** What the page shows of a moment, which may be now. */
type Moment = Pick<Point, "put" | "stages" | "writesPerS" | "readsPerS">;

const latencies: Readonly<Record<string, (moment: Moment) => Latency>> = {
  altogether: ({ put }) => put,
  "in the queue": ({ stages }) => stageOf(stages, "queue"),
  "for the disk": ({ stages }) => stageOf(stages, "disk"),
  "for other nodes": ({ stages }) => stageOf(stages, "network"),
  "to be applied": ({ stages }) => stageOf(stages, "apply"),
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
 * The last minutes: how long puts took, where they waited, and how many requests there were. All latencies have
 * the same scale, so the stage that makes puts slow looks like the whole put.
 */
export function Load({ overview, events }: LoadProps) {
  const points = usePolled<Series>("api/series", pollMs).value?.points ?? [];
  const [chosen, choose] = useState<number | null>(null);
  const past = chosen === null ? undefined : points[chosen];
  const shown: Moment = past ?? { ...overview, ...overview.rates };
  const times = points.map(({ atMs }) => atMs);
  const [first = 0, last = 0] = [times[0], times.at(-1)];
  // A node that has just started knows no more.
  const minutes = last - first < 3 * minuteMs ? 3 : 15;
  const elections = events
    .filter(({ kind }) => kind === "election")
    .map(({ atMs }) => atMs)
    .filter((atMs) => atMs > last - minutes * minuteMs && atMs < last);
  const maxLatency = roundedUp(Math.max(1, ...points.map(({ put }) => put.p99Ms)));
  const common = { shownMs: minutes * minuteMs, times, marks: elections, chosen, choose };
  return (
    <section>
      <h2>
        The last {minutes} minutes
        <small>
          {past !== undefined && `At ${clockTime(past.atMs)}. `}
          {elections.length > 0 && "Dashed: a new leader."}
        </small>
      </h2>
      <table
        class="load"
        tabIndex={0}
        aria-label="Latency and load. The left and right arrow keys choose a time."
        onKeyDown={({ key }) => choose(moved(key, chosen, points.length))}
      >
        <tbody>
          <tr>
            <th scope="col">How long a put waits</th>
            <th scope="col">half</th>
            <th scope="col">99 %</th>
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
                  max={roundedUp(Math.max(10, ...points.map(of)))}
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

/** The labels stand at the lines of the graphs below. */
function TimeAxis({ minutes }: { readonly minutes: number }) {
  return (
    <div class="axis">
      {[`${minutes} min`, `${(minutes * 2) / 3}`, `${minutes / 3}`, "now"].map((label) => (
        <span key={label}>{label}</span>
      ))}
    </div>
  );
}

function stageOf(stages: Point["stages"], name: Point["stages"][number]["name"]): Latency {
  return stages.find((stage) => stage.name === name) ?? { p50Ms: 0, p99Ms: 0 };
}

/** The next number that starts with 1, 2 or 5 and ends in zeros, so that the scale of a graph seldom changes. */
function roundedUp(value: number): number {
  const power = 10 ** Math.floor(Math.log10(value));
  return [1, 2, 5, 10].map((digit) => digit * power).find((round) => round >= value) ?? value;
}

/** The arrow keys choose a point in time, and any other key goes back to now. */
function moved(key: string, chosen: number | null, length: number): number | null {
  const step = key === "ArrowLeft" ? -1 : key === "ArrowRight" ? 1 : null;
  if (step === null || length === 0) return null;
  return Math.min(length - 1, Math.max(0, (chosen ?? length) + step));
}
