import { formatDuration, formatExactDuration } from "../../../lib/duration.js";
import { getQueueCommand } from "../../api/admin/queueCommand.js";
import type { JobOverview, QueueView, ScheduleView } from "../../api/admin/storeApiTypes.js";
import { usePolled } from "../api.js";
import { Card } from "../card.js";
import { Command } from "../command.js";
import { count, counted } from "../format.js";
import { useSavedScroll } from "../place.js";
import { RequestStatus } from "../requestFailure.js";
import { Table } from "../table.js";
import { Time, TimeLeft } from "../time.js";
import {
  ActiveJobs,
  ActiveJobsLink,
  DeadLetters,
  FailingJobs,
  Failure,
  getTitle,
} from "./jobLists.js";

const pollMs = 5000;
/** Allows for the time that it takes to start a tick, and for clock skew. */
const overdueAfterMs = 10_000;

export function Jobs() {
  const { value, error } = usePolled<JobOverview>("api/jobs", pollMs);
  useSavedScroll(value !== null);
  const status = <RequestStatus value={value} error={error} />;
  if (value === null) return status;
  const { queues, schedules, nowMs, isTruncated, showsAll } = value;
  const isComplete = showsAll && !isTruncated;
  const withDeadLetters = queues.filter(({ dead }) => dead > 0);
  return (
    <div class="stack jobs">
      {status}
      {!showsAll && <p class="quiet">Only the queues and schedules that you may read are shown.</p>}
      {isTruncated && <p class="trouble">The lists were truncated to limit the node's load.</p>}
      <Card title="Queues">
        <div data-list>
          <Table
            columns={["Name", "Workers", "Waiting", "Oldest job", "Active", "Delayed", "Dead"]}
            ifEmpty={isComplete ? "No queue has jobs or workers." : "None to show."}
            rows={queues.map((queue) => toQueueRow(queue, nowMs))}
          />
        </div>
      </Card>
      {queues.some(({ failures }) => failures.jobs.length > 0) && (
        <FailingJobs queues={queues} nowMs={nowMs} />
      )}
      {queues.some(({ pause }) => pause !== null) && (
        <Card title="Paused queues">
          <div class="stack">
            {queues.map((it) => (
              <Pause key={getTitle(it)} queue={it} />
            ))}
          </div>
        </Card>
      )}
      <Card title="Schedules">
        <Table
          columns={["Name", "Schedule", "Last run", "Result", "Next run"]}
          ifEmpty={isComplete ? "No cron jobs." : "None to show."}
          rows={schedules.map((schedule) => toScheduleRow(schedule, nowMs))}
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
          <p class="quiet">
            The store can't tell whether a process will start the next run. A run that none has
            started is marked as late.
          </p>
        )}
      </Card>
      {withDeadLetters.length > 0 && (
        <div class="stack" data-list>
          {withDeadLetters.map((it) => (
            <DeadLetters key={getTitle(it)} queue={it} nowMs={nowMs} />
          ))}
        </div>
      )}
      {/* These cards come and go with every poll, and would move whatever followed them. */}
      {queues.map(
        (it) => it.active > 0 && <ActiveJobs key={getTitle(it)} queue={it} nowMs={nowMs} />,
      )}
    </div>
  );
}

function toQueueRow(queue: QueueView, nowMs: number) {
  const { workers, waiting, oldestDueMs, active, delayed, dead, pause, limitWindows } = queue;
  const { lost, failing, checked } = queue.failures;
  const cells = [
    <>
      {getTitle(queue)} {pause && <span class="badge warning">paused</span>}
      {limitWindows.map(({ runs, max, windowMs }) => (
        <small key={windowMs} class="line">
          Rate limit: {count(runs)} of {counted(max, "run")} per {formatExactDuration(windowMs)}
        </small>
      ))}
    </>,
    <span class={workers === 0 && waiting > 0 && pause === null ? "badge warning" : ""}>
      {counted(workers, "worker")}
    </span>,
    <>
      {count(waiting)}
      {lost > 0 && <Warning text={counted(lost, "lost run")} />}
    </>,
    oldestDueMs === null ? (
      "–"
    ) : (
      <Time atMs={oldestDueMs}>{formatDuration(nowMs - oldestDueMs)}</Time>
    ),
    active === 0 ? count(active) : <ActiveJobsLink queue={queue} />,
    <>
      {count(delayed)}
      {failing > 0 && <Warning text={`${count(failing)} failing`} />}
      {checked < delayed && <small class="line">{count(checked)} checked for errors</small>}
    </>,
    <span class={dead > 0 ? "badge critical" : ""}>{count(dead)}</span>,
  ];
  return { key: getTitle(queue), cells };
}

function Warning({ text }: { readonly text: string }) {
  return (
    <div>
      <span class="badge warning">{text}</span>
    </div>
  );
}

function Pause({ queue }: { readonly queue: QueueView }) {
  const { pause } = queue;
  if (pause === null) return null;
  return (
    <p>
      <strong>{getTitle(queue)}</strong> is paused
      {pause.leftMs !== null && (
        <>
          {" "}
          for another <TimeLeft ms={pause.leftMs} />
        </>
      )}
      . To resume it:
      <Command {...getQueueCommand("resume", queue)} />
    </p>
  );
}

function toScheduleRow(schedule: ScheduleView, nowMs: number) {
  const { expression, timeZone, lastMs, status, nextMs } = schedule;
  const hasFailed = status === "failed" || status === "interrupted";
  const cells = [
    getTitle(schedule),
    <>
      <code>{expression ?? "(corrupt record)"}</code> <small>{timeZone}</small>
    </>,
    lastMs === null ? "–" : <Time atMs={lastMs}>{formatDuration(nowMs - lastMs)} ago</Time>,
    <span class={hasFailed ? "badge critical" : ""}>{status ?? "–"}</span>,
    nextMs === null ? "–" : <Time atMs={nextMs}>{formatNextRun(nextMs - nowMs)}</Time>,
  ];
  return { key: getTitle(schedule), cells };
}

function formatNextRun(leftMs: number) {
  if (leftMs > -overdueAfterMs) return `in ${formatDuration(leftMs)}`;
  return <span class="badge warning">{formatDuration(-leftMs)} late</span>;
}
