import { formatDuration, formatExactDuration } from "../../../lib/duration.js";
import { getQueueCommand } from "../../api/admin/queueCommand.js";
import type { JobOverview, LimitWindowView, QueueView } from "../../api/admin/storeApiTypes.js";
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
  getTitle,
  Warning,
} from "./jobLists.js";
import { Schedules } from "./schedules.js";

const pollMs = 5000;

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
      {isTruncated && (
        <p class="trouble">
          The lists were truncated to limit the node's load. To list all, and to name the other
          namespaces:
          <Command words={["queue", "list"]} />
          <Command words={["cron"]} />
        </p>
      )}
      <Card title="Queues">
        <div data-list>
          <Table
            columns={["Name", "Workers", "Waiting", "Oldest job", "Active", "Delayed", "Dead"]}
            ifEmpty={isComplete ? "No queue has jobs or workers." : "None to show."}
            rows={queues.map((queue) => toQueueRow(queue, nowMs))}
          />
        </div>
      </Card>
      {queues.some(({ failures }) => failures.jobs.length > 0 || !failures.isComplete) && (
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
      <Schedules schedules={schedules} nowMs={nowMs} isComplete={isComplete} />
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
  const { lost, failing } = queue.failures;
  const cells = [
    <>
      {getTitle(queue)} {pause && <span class="badge warning">paused</span>}
      {failing > 0 && <Warning text={`${count(failing)} failing`} />}
      {limitWindows.map((it) => (
        <Limit key={it.windowMs} limit={it} hasBacklog={waiting > 0 && pause === null} />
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
    count(delayed),
    <span class={dead > 0 ? "badge critical" : ""}>{count(dead)}</span>,
  ];
  return { key: getTitle(queue), cells };
}

function Limit({
  limit,
  hasBacklog,
}: {
  readonly limit: LimitWindowView;
  readonly hasBacklog: boolean;
}) {
  const { runs, max, windowMs, freesInMs } = limit;
  const isHolding = hasBacklog && runs >= max;
  return (
    <>
      {isHolding && <Warning text="at its limit" />}
      <small class="line">
        Rate limit: {count(runs)} of {counted(max, "run")} per {formatExactDuration(windowMs)}
      </small>
      {isHolding && (
        <small class="line">
          The next job can start in {formatDuration(freesInMs)}. The workers set this{" "}
          <code>limit</code>.
        </small>
      )}
    </>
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
