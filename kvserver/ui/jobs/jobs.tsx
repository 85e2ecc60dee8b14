import type { RenderableProps } from "preact";
import { formatDuration } from "../../../lib/duration.js";
import { getQueueCommand } from "../../api/admin/queueCommand.js";
import type {
  ActiveJobView,
  DeadLetterView,
  JobName,
  JobOverview,
  JobPriority,
  QueueView,
  ScheduleView,
} from "../../api/admin/storeApiTypes.js";
import { usePolled } from "../api.js";
import { Card } from "../card.js";
import { Command } from "../command.js";
import { count, counted } from "../format.js";
import { PausedList } from "../pausedList.js";
import { useSavedScroll } from "../place.js";
import { RequestStatus } from "../requestFailure.js";
import { Table } from "../table.js";
import { Time, TimeLeft } from "../time.js";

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
        <Table
          columns={["Name", "Workers", "Waiting", "Oldest job", "Active", "Delayed", "Dead"]}
          ifEmpty={isComplete ? "No queue has jobs or workers." : "None to show."}
          rows={queues.map((queue) => toQueueRow(queue, nowMs))}
        />
        <div data-list>
          {queues.map(
            (it) =>
              it.delayedError && (
                <Failure
                  key={getTitle(it)}
                  title={`Next retry in ${getTitle(it)}`}
                  priority={it.delayedPriority}
                  error={it.delayedError}
                />
              ),
          )}
        </div>
      </Card>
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
              it.error && <Failure key={getTitle(it)} title={getTitle(it)} error={it.error} />,
          )}
        </div>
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

function getTitle({ namespace, name }: JobName): string {
  return namespace === "" ? name : `${name} in ${namespace}`;
}

function toQueueRow(queue: QueueView, nowMs: number) {
  const { workers, waiting, oldestDueMs, active, delayed, dead, pause, limitWindows } = queue;
  const cells = [
    <>
      {getTitle(queue)} {pause && <span class="badge warning">paused</span>}
      {limitWindows.map(({ runs, max, windowMs }) => (
        <small key={windowMs} class="line">
          Rate limit: {count(runs)} of {counted(max, "run")} per {count(windowMs)} ms
        </small>
      ))}
    </>,
    <span class={workers === 0 && waiting > 0 && pause === null ? "badge warning" : ""}>
      {counted(workers, "worker")}
    </span>,
    count(waiting),
    oldestDueMs === null ? (
      "–"
    ) : (
      <Time atMs={oldestDueMs}>{formatDuration(nowMs - oldestDueMs)}</Time>
    ),
    count(active),
    count(delayed),
    <span class={dead > 0 ? "badge critical" : ""}>{count(dead)}</span>,
  ];
  return { key: getTitle(queue), cells };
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

function ActiveJobs({ queue, nowMs }: { readonly queue: QueueView; readonly nowMs: number }) {
  const { activeJobs, active } = queue;
  return (
    <Card title={`Active jobs of ${getTitle(queue)}`} note="longest running first">
      {activeJobs.length > 0 && (
        <Table
          columns={["Job", "Host", "Process", "Started"]}
          rows={activeJobs.map((job) => toActiveJobRow(job, nowMs))}
        />
      )}
      {active > activeJobs.length && (
        <p class="quiet">
          Showing {activeJobs.length} of {count(active)}. To list all:
          <Command {...getQueueCommand("jobs", queue, { flags: ["--state", "active", "--all"] })} />
        </p>
      )}
    </Card>
  );
}

function toActiveJobRow(job: ActiveJobView, nowMs: number) {
  const { id, priority, host, pid, startedMs } = job;
  const cells = [
    <>
      {id}
      <PriorityBadge priority={priority} />
    </>,
    host ?? "–",
    pid ?? "–",
    startedMs === null ? (
      "–"
    ) : (
      <Time atMs={startedMs}>{formatDuration(nowMs - startedMs)} ago</Time>
    ),
  ];
  return { key: id, cells };
}

function PriorityBadge({ priority }: { readonly priority: JobPriority | null | undefined }) {
  if (priority !== "high" && priority !== "low") return null;
  return (
    <>
      {" "}
      <span class="badge notice priority">{priority} priority</span>
    </>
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

function DeadLetters({ queue, nowMs }: { readonly queue: QueueView; readonly nowMs: number }) {
  const { deadLetters, dead } = queue;
  const render = ({
    id,
    priority,
    failedMs,
    attempts,
    error,
    message,
    isTruncated,
  }: DeadLetterView) => (
    <Failure
      key={id}
      title={id}
      priority={priority}
      error={error ?? "(corrupt record)"}
      message={message}
    >
      <p class="quiet">
        It failed <Time atMs={failedMs}>{formatDuration(nowMs - failedMs)} ago</Time>, in attempt{" "}
        {count(attempts)}. To retry it:
        <Command {...getQueueCommand("retry", queue, { id })} />
      </p>
      {isTruncated && (
        <p class="quiet">
          To print its whole message and error:
          <Command {...getQueueCommand("show", queue, { id })} />
        </p>
      )}
    </Failure>
  );
  return (
    <Card title={`Dead letters of ${getTitle(queue)}`} note="newest first">
      <PausedList items={deadLetters} getId={({ id }) => id} render={render} />
      {dead > deadLetters.length && (
        <p class="quiet">
          Showing {deadLetters.length} of {count(dead)}. To list all:
          <Command {...getQueueCommand("dead", queue)} />
        </p>
      )}
    </Card>
  );
}

interface FailureProps {
  readonly title: string;
  readonly priority?: JobPriority | null;
  readonly error: string;
  /** The start of a dead letter's message. */
  readonly message?: string | null;
}

/** Shows the first line of an error, and expands to its stack. */
function Failure({ title, priority, error, message, children }: RenderableProps<FailureProps>) {
  return (
    <details onToggle={revealCommand}>
      <summary>
        <span class="failed">{title}</span>
        <PriorityBadge priority={priority} />: <span class="trouble">{error.split("\n", 1)}</span>
        {message && <code class="message">{message}</code>}
      </summary>
      {children}
      <div class="value">
        <pre tabIndex={0}>{error}</pre>
      </div>
    </details>
  );
}

/** An entry near the bottom of the window, or with a long message, expands beyond it. */
function revealCommand({ currentTarget }: Event): void {
  const details = currentTarget as HTMLDetailsElement;
  if (details.open) details.querySelector(".copyable")?.scrollIntoView({ block: "nearest" });
}
