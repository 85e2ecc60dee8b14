import { formatDuration } from "../../../lib/duration.js";
import type { ScheduleView } from "../../api/admin/storeApiTypes.js";
import { Card } from "../card.js";
import { Table } from "../table.js";
import { Time } from "../time.js";
import { Failure, getTitle, Warning } from "./jobLists.js";

/** Allows for the time that it takes to start a tick, and for clock skew. */
const overdueAfterMs = 10_000;

interface SchedulesProps {
  readonly schedules: readonly ScheduleView[];
  readonly nowMs: number;
  readonly isComplete: boolean;
}

export function Schedules({ schedules, nowMs, isComplete }: SchedulesProps) {
  return (
    <Card title="Schedules">
      <Table
        columns={["Name", "Schedule", "Last run", "Result", "Next run"]}
        ifEmpty={isComplete ? "No cron jobs." : "None to show."}
        rows={schedules.map((schedule) => toRow(schedule, nowMs))}
      />
      <div data-list>
        {schedules.map(
          (it) =>
            it.error && (
              <Failure
                key={getTitle(it)}
                title={getTitle(it)}
                badge={it.status !== "failed" && "previous run"}
                error={it.error}
              />
            ),
        )}
      </div>
      {schedules.length > 0 && (
        <p class="quiet">The store can't tell whether a process will start the next run.</p>
      )}
    </Card>
  );
}

function toRow(schedule: ScheduleView, nowMs: number) {
  const { expression, timeZone, lastMs, status, nextMs, missedMs } = schedule;
  const hasFailed = status === "failed" || status === "interrupted";
  const cells = [
    getTitle(schedule),
    <>
      <code>{expression ?? "(corrupt record)"}</code> <small>{timeZone}</small>
    </>,
    lastMs === null ? "–" : <Time atMs={lastMs}>{formatDuration(nowMs - lastMs)} ago</Time>,
    <span class={hasFailed ? "badge critical" : ""}>{status ?? "–"}</span>,
    <>
      {nextMs === null ? "–" : <Time atMs={nextMs}>in {formatDuration(nextMs - nowMs)}</Time>}
      {missedMs !== null && nowMs - missedMs > overdueAfterMs && (
        <>
          <Warning text="missed" />
          <small>a run {formatDuration(nowMs - missedMs)} ago</small>
        </>
      )}
    </>,
  ];
  return { key: getTitle(schedule), cells };
}
