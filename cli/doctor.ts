/** `mprpc-raft doctor`: diagnoses cluster problems and suggests fixes. */

import { getInternals, type Clerk, type ClerkSettings, type NodeStatus } from "../clerk/clerk.js";
import type { Finding } from "../cluster/admin/apiTypes.js";
import { pollUntilConfirmed } from "../cluster/admin/diagnosis/confirmation.js";
import { diagnose, type Verdict } from "../cluster/admin/diagnosis/diagnosis.js";
import { readJobOverview, type ReadRanges } from "../kvserver/api/admin/jobOverview.js";
import { getFailingJobsCommand, getQueueCommand } from "../kvserver/api/admin/queueCommand.js";
import type { JobName, JobOverview, QueueView } from "../kvserver/api/admin/storeApiTypes.js";
import { formatDuration } from "../lib/duration.js";
import { getErrorLine } from "../lib/errorLine.js";
import { escapeControls, printableJson } from "../lib/escape.js";
import { getDocsCommand } from "../lib/findings.js";
import { exitCodes, formatLocalCommand, type Command } from "./commandLine.js";
import {
  clusterFlags,
  listClusterFlags,
  parseTimeout,
  withClerk,
  type ClusterValues,
} from "./openClerk.js";
import { formatIdentity } from "./status.js";

const description = `Queries all nodes and reports each problem with its cause and a suggested fix,
most severe first. Each node probes its peers, and the fault tolerance is
computed from the working links.

  critical   clients are affected now
  warning    the cluster is at risk of an outage
  notice     not urgent

If you may read all keys, it also mentions paused queues, failing jobs, dead
letters, jobs without a worker and failed cron jobs. These notes do not affect
the verdict or the exit code.`;

const notes = `Exit codes: 0 healthy, or only notices; 1 warnings or critical problems; 2 usage
error.`;

const flags = {
  "--json": "print the report as one JSON object",
  ...clusterFlags,
  "--timeout <ms>": "timeout for each node, not counting its peer probes (default 2000)",
} as const;

const maxJobNotes = 20;
const jobTimeoutMs = 2_000;

export const command = doctorCommand({});

/** @param settings Clerk overrides, which tests use to inject nodes. */
export function doctorCommand(settings: ClerkSettings): Command<typeof flags> {
  return {
    name: "npx mprpc-raft doctor",
    description,
    notes,
    flags,
    run(values, _operands, terminal) {
      return withClerk(values, terminal, settings, async (clerk) => {
        const { environment } = getInternals(clerk).calls;
        const { nodes, ...verdict } = await pollUntilConfirmed(environment, async () => {
          const polled = await clerk.status({ ...parseTimeout(values), probe: true });
          return { nodes: polled, ...diagnose(polled, Date.now()) };
        });
        const jobNotes = await readJobNotes(clerk, nodes, values);
        const text =
          values.json === true
            ? `${printableJson({ ...verdict, jobNotes })}\n`
            : report(verdict, nodes) + jobNotes.map((note) => `\nnote: ${note}\n`).join("");
        await terminal.writeOut(escapeControls(text, "\n"));
        const isWell = verdict.severity === "ok" || verdict.severity === "notice";
        return isWell ? exitCodes.done : exitCodes.failed;
      });
    },
  };
}

/** Returns no notes if the jobs can't be read in time, or may not be read. */
async function readJobNotes(
  clerk: Clerk,
  nodes: readonly NodeStatus[],
  values: ClusterValues,
): Promise<string[]> {
  if (!nodes.some(({ status }) => status?.role === "leader")) return [];
  const { timeoutMs = jobTimeoutMs } = parseTimeout(values);
  const { calls } = getInternals(clerk);
  const options = calls.withSharedDeadline({ timeoutMs });
  const read: ReadRanges = async (reads) =>
    (await calls.read("doctor", { reads }, options)).results;
  const connection = listClusterFlags(values);
  const all = await readJobOverview(read, Date.now()).then(
    (jobs) => [...describeJobs(jobs, connection)],
    () => [],
  );
  const omitted = all.splice(maxJobNotes).length;
  return omitted === 0 ? all : [...all, `The Jobs tab of the admin UI shows ${omitted} more`];
}

function* describeJobs(
  { queues, schedules, isTruncated }: JobOverview,
  connection: readonly string[],
): Generator<string> {
  if (isTruncated) yield "Only some queues and cron jobs were checked, to limit the load";
  for (const queue of queues) yield* describeQueue(queue, connection);
  for (const { error, status, ...schedule } of schedules) {
    const run = status === "failed" ? "last" : "previous";
    if (error !== null)
      yield `The ${run} run of cron job ${quote(schedule)} failed: ${getErrorLine(error)}`;
  }
}

function* describeQueue(queue: QueueView, connection: readonly string[]): Generator<string> {
  const { dead, waiting, workers, pause, failures } = queue;
  const advise = (label: string, action: string): string =>
    `. ${label}: ${formatLocalCommand(getQueueCommand(action, queue), connection)}`;
  const backlog = `${waiting} waiting job${waiting === 1 ? "" : "s"}`;
  if (pause !== null) {
    const duration = pause.leftMs === null ? "" : ` for another ${formatDuration(pause.leftMs)}`;
    const state = `paused${duration}${waiting > 0 ? `, with ${backlog}` : ""}`;
    yield `Queue ${quote(queue)} is ${state}${advise("To resume it", "resume")}`;
  } else if (waiting > 0 && workers === 0) {
    yield `Queue ${quote(queue)} has ${backlog} and no worker`;
  }
  const [job] = failures.jobs;
  if (job !== undefined) {
    const state = job.state === "active" ? "is being retried" : "waits for a retry";
    yield `Job "${job.id}" of queue ${quote(queue)} ${state}: ${getErrorLine(job.error)}`;
  }
  const failing = failures.lost + failures.failing;
  if (failing > 1 || !failures.isComplete) {
    const found = `${failing} failing job${failing === 1 ? "" : "s"}`;
    const scope = failures.isComplete ? "" : ` among the ${failures.checked} that were checked`;
    const list = formatLocalCommand(getFailingJobsCommand(queue), connection);
    yield `Queue ${quote(queue)} has ${found}${scope}. To list all: ${list}`;
  }
  if (dead > 0)
    yield `Queue ${quote(queue)} has ${dead} dead letter${dead === 1 ? "" : "s"}${advise("See", "dead")}`;
}

function quote({ name, namespace }: JobName): string {
  return `"${name}"${namespace && ` in namespace "${namespace}"`}`;
}

function report({ clusterId, sentence, findings }: Verdict, nodes: readonly NodeStatus[]): string {
  const cluster = formatIdentity(clusterId, nodes);
  return [`${cluster}${sentence}\n`, ...findings.map(paragraph)].join("\n");
}

function paragraph({ id, severity, what, why, remedy }: Finding): string {
  return `${severity}: ${what}\n${wrapped("Why: ", why)}${wrapped("Do:  ", remedy)}  See: ${getDocsCommand(id)}\n`;
}

/** Wraps `text` at 80 columns, with a hanging indent. */
function wrapped(label: string, text: string): string {
  const lines = text.replaceAll(/(.{1,73})(?:\s+|$)/g, "       $1\n");
  return `  ${label}${lines.trimStart()}`;
}
