/** The lists of single jobs. Each entry expands to the commands for its job. */

import type { ComponentChildren, RenderableProps } from "preact";
import { formatDuration } from "../../../lib/duration.js";
import { getErrorLine } from "../../../lib/errorLine.js";
import { getFailingJobsCommand, getQueueCommand } from "../../api/admin/queueCommand.js";
import type {
  ActiveJobView,
  DeadLetterView,
  FailingJobView,
  JobName,
  JobPriority,
  JobView,
  QueueView,
} from "../../api/admin/storeApiTypes.js";
import { Card } from "../card.js";
import { Command } from "../command.js";
import { count, counted } from "../format.js";
import { PausedList } from "../pausedList.js";
import { Time } from "../time.js";

interface QueueProps {
  readonly queue: QueueView;
  readonly nowMs: number;
}

export function getTitle({ namespace, name }: JobName): string {
  return namespace === "" ? name : `${name} in ${namespace}`;
}

function getActiveListId({ namespace, name }: JobName): string {
  return `active-${encodeURIComponent(`${name}/${namespace}`)}`;
}

/** Expands the job that has run longest. The URL's fragment selects the tab, so it can't name that job. */
export function ActiveJobsLink({ queue }: { readonly queue: QueueView }) {
  const reveal = (event: Event): void => {
    event.preventDefault();
    const list = document.getElementById(getActiveListId(queue))!;
    list.querySelector("details")?.setAttribute("open", "");
    list.querySelector("summary")?.focus();
    list.parentElement!.scrollIntoView();
  };
  return (
    <a href="#jobs" onClick={reveal}>
      {counted(queue.active, "job")}
    </a>
  );
}

export function ActiveJobs({ queue, nowMs }: QueueProps) {
  const { activeJobs, active } = queue;
  const render = ({ id, priority, attempts, error, host, pid, startedMs }: ActiveJobView) => (
    <details key={id} onToggle={revealCommand}>
      <summary>
        <span class="failed">{id}</span>
        <Badge text={describePriority(priority)} />
        {startedMs !== null && (
          <>
            : started <Time atMs={startedMs}>{formatDuration(nowMs - startedMs)} ago</Time>
          </>
        )}
        <small class="message">
          host {host ?? "unknown"}, process {pid ?? "unknown"}
        </small>
        {error !== null && (
          <small class="message">
            Last error, after {formatAttempts(attempts)}:{" "}
            <span class="trouble">{getErrorLine(error)}</span>
          </small>
        )}
      </summary>
      <p class="quiet">
        The run fails at its worker's <code>timeoutMs</code>, which is an hour by default. To abort
        and delete the job now:
        <Command {...getQueueCommand("cancel", queue, { id, flags: ["--force"] })} />
      </p>
      {error !== null && <Stack error={error} />}
    </details>
  );
  return (
    <Card title={`Active jobs of ${getTitle(queue)}`} note="longest running first">
      <div id={getActiveListId(queue)} data-list>
        <PausedList items={activeJobs} getId={({ id }) => id} render={render} />
      </div>
      {active > activeJobs.length && (
        <p class="quiet">
          Showing {activeJobs.length} of {count(active)}. To list all:
          <Command {...getQueueCommand("jobs", queue, { flags: ["--state", "active", "--all"] })} />
        </p>
      )}
    </Card>
  );
}

export function FailingJobs({
  queues,
  nowMs,
}: {
  readonly queues: readonly QueueView[];
  readonly nowMs: number;
}) {
  const items = queues.flatMap((queue) =>
    queue.failures.jobs.map((job) => ({
      ...job,
      queue,
      key: JSON.stringify([queue.namespace, queue.name, job.id]),
    })),
  );
  const render = ({ key, queue, ...job }: (typeof items)[number]) => (
    <Failure
      key={key}
      title={job.id}
      badge={describePriority(job.priority)}
      error={job.error}
      detail={
        <small class="message">
          {getTitle(queue)} · {formatAttempts(job.attempts)} · {describeState(job, queue, nowMs)}
        </small>
      }
    >
      {job.nextMs === null ? (
        <p class="quiet">
          {job.state === "lost" && (
            <>
              If the handler blocks the event loop, raise the worker's <code>ttlMs</code>, or use a
              worker thread.{" "}
            </>
          )}
          To print the job:
          <Command {...getQueueCommand("show", queue, { id: job.id })} />
        </p>
      ) : (
        <p class="quiet">
          Its next attempt is due{" "}
          <Time atMs={job.nextMs}>in {formatDuration(job.nextMs - nowMs)}</Time>. To retry it now:
          <Command {...getQueueCommand("promote", queue, { id: job.id })} />
        </p>
      )}
    </Failure>
  );
  return (
    <Card title="Failing jobs">
      <div data-list>
        <PausedList items={items} getId={({ key }) => key} render={render} />
      </div>
      <div class="stack">
        {queues.map((queue) => (
          <OmittedFailures key={getTitle(queue)} queue={queue} />
        ))}
      </div>
    </Card>
  );
}

function describeState({ state, nextMs }: FailingJobView, queue: QueueView, nowMs: number): string {
  if (state === "active") return "running again";
  if (nextMs !== null) return `next in ${formatDuration(nextMs - nowMs)}`;
  return queue.pause === null ? "waiting" : "paused";
}

function OmittedFailures({ queue }: { readonly queue: QueueView }) {
  const { lost, failing, checked, isComplete, jobs } = queue.failures;
  const total = queue.waiting + queue.delayed + queue.active;
  const notes = [
    lost + failing > jobs.length && `showing ${jobs.length} of ${count(lost + failing)}`,
    !isComplete && `only ${count(checked)} of ${count(total)} jobs were checked for errors`,
  ].filter(Boolean);
  if (notes.length === 0) return null;
  return (
    <p class="quiet">
      {getTitle(queue)}: {notes.join(", and ")}. To list all that are failing:
      <Command {...getFailingJobsCommand(queue)} />
    </p>
  );
}

export function DeadLetters({ queue, nowMs }: QueueProps) {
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
      badge={describePriority(priority)}
      error={error ?? "(corrupt record)"}
      detail={
        <>
          {message && <code class="message">{message}</code>}
          <small class="line">{formatAttempts(attempts)}</small>
        </>
      }
    >
      <p class="quiet">
        It failed <Time atMs={failedMs}>{formatDuration(nowMs - failedMs)} ago</Time>. To retry it:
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
  readonly badge: string | false;
  readonly error: string;
  /** A line below the error, which is also shown while the entry is collapsed. */
  readonly detail?: ComponentChildren;
}

/** Shows an error in one line, and expands to its stack. */
export function Failure({ title, badge, error, detail, children }: RenderableProps<FailureProps>) {
  return (
    <details onToggle={revealCommand}>
      <summary>
        <span class="failed">{title}</span>
        <Badge text={badge} />: <span class="trouble">{getErrorLine(error)}</span>
        {detail}
      </summary>
      {children}
      <Stack error={error} />
    </details>
  );
}

function Stack({ error }: { readonly error: string }) {
  return (
    <div class="value">
      <pre tabIndex={0}>{error}</pre>
    </div>
  );
}

function formatAttempts(attempts: JobView["attempts"]): string {
  return attempts === null ? "unknown attempts" : counted(attempts, "attempt");
}

function describePriority(priority: JobPriority): string | false {
  return priority !== "normal" && `${priority} priority`;
}

export function Warning({ text }: { readonly text: string }) {
  return (
    <div>
      <span class="badge warning">{text}</span>
    </div>
  );
}

function Badge({ text }: { readonly text: string | false }) {
  if (text === false) return null;
  return (
    <>
      {" "}
      <span class="badge notice priority">{text}</span>
    </>
  );
}

/** An entry near the bottom of the window, or with a long message, expands beyond it. */
function revealCommand({ currentTarget }: Event): void {
  const details = currentTarget as HTMLDetailsElement;
  if (details.open) details.querySelector(".copyable")?.scrollIntoView({ block: "nearest" });
}
