/** `mprpc-raft queue`: shows, pauses and resumes the queues, and shows and changes their jobs. */

import { isUtf8 } from "node:buffer";
import { Queue, type JobState } from "../clerk/recipes/index.js";
import { getNamespaceFlag } from "../lib/shellCommand.js";
import { exitCodes, parseInteger, UsageError, type Command, type Values } from "./commandLine.js";
import { parseBytes, quoted } from "./kv/notation.js";
import { parseNamespace } from "./namespaceFlag.js";
import { formatClusterCommand, getExitCode, withClerk } from "./openClerk.js";
import { changeDeadLetters, changeJob } from "./queue/changeJobs.js";
import { formatQueues, jobStates, printDeadLetters, printJob, printJobs } from "./queue/inspect.js";
import { parsePauseMs, pause, resume } from "./queue/pause.js";
import type { Target } from "./queue/target.js";
import { recipeFlags, withNamespaceHint } from "./recipes/namespaces.js";

const defaultLimit = 20;

const flags = {
  "--state <state>": "only the jobs that are active, waiting, delayed or dead",
  "--failing": "only the jobs that have failed at least once, with their last error",
  "--limit <count>": `the maximum number of jobs of each state (default ${defaultLimit})`,
  "--all": "all jobs that the command applies to, instead of an ID or a limit",
  "--for <time>": "resume after this time, in ms, s, m, h or d, such as 15m (default: never)",
  "--force": "cancel a job even if it is active; pause a queue even if it has no jobs or workers",
  "--escaped": "\\xNN denotes one byte in the name, the ID and the namespace; a backslash is \\x5c",
  ...recipeFlags,
} as const;

const subcommands = {
  list: { description: "list the queues, with the number of jobs in each state" },
  pause: {
    operands: "<name>",
    description: "stop all workers from starting jobs; running jobs finish",
    flags: ["for", "force"],
  },
  resume: { operands: "<name>", description: "end a pause" },
  jobs: {
    operands: "<name>",
    description: "list the jobs, and the process that runs each active one",
    flags: ["state", "failing", "limit", "all"],
  },
  show: { operands: "<name> <id>", description: "show a job, with its message and last error" },
  cancel: {
    operands: "<name> <id>",
    description: "delete a waiting or delayed job; with --force, also an active one",
    flags: ["force"],
  },
  promote: { operands: "<name> <id>", description: "make a delayed job due now" },
  dead: { operands: "<name>", description: "list the dead letters; --json adds their stacks" },
  retry: { operands: "<name> [id]", description: "enqueue a dead letter again", flags: ["all"] },
  discard: { operands: "<name> [id]", description: "delete a dead letter", flags: ["all"] },
};

type Action = keyof typeof subcommands;

const notes = `Times are in UTC. Without --namespace, "list" names on stderr other namespaces
that have queues. With --all, a dead letter that fails does not stop the others.
"cancel --force" aborts the job's signal, and makes its commit fail.

Exit codes: 0 success; 1 failure; 2 usage error; 3 a write failed but may have
been applied.`;

export const command: Command<typeof flags> = {
  name: "npx mprpc-raft queue",
  description: "Shows, pauses and resumes the queues, and manages their jobs.",
  notes,
  flags,
  subcommands,
  suggestions: { get: "show", unpause: "resume", failed: "dead" },
  getExitCode,
  async run(values, [word, ...operands], terminal) {
    const [name = "", id] = values.escaped === true ? operands.map(unescapeOperand) : operands;
    const action = word as Action;
    const { json = false } = values;
    const prefix = parseNamespace(values);
    const execute = action === "list" ? undefined : parseAction(action, values, id);
    const formatCommand: Target["formatCommand"] = (subcommand, jobId, ownFlags) => {
      const other = {
        words: ["queue", subcommand],
        flags: [...ownFlags, ...getNamespaceFlag(prefix)],
        operands: [Buffer.from(name), Buffer.from(jobId)],
      };
      return formatClusterCommand(other, values, terminal.env);
    };
    await withClerk(values, terminal, { opensStore: true }, (clerk) => {
      const namespace = clerk.namespace(prefix);
      if (execute)
        return execute({ queue: new Queue(namespace, name), name, json, terminal, formatCommand });
      return withNamespaceHint({ clerk, values, terminal }, "queues", async () =>
        terminal.writeOut(await formatQueues(namespace, json)),
      );
    });
    return exitCodes.done;
  },
};

function unescapeOperand(operand: string): string {
  const bytes = Buffer.from(parseBytes(operand, { escaped: true }));
  if (isUtf8(bytes)) return bytes.toString();
  throw new UsageError(`a name or an ID must be UTF-8, which ${quoted(operand)} is not`);
}

/** Validates the arguments before the cluster is contacted. */
function parseAction(
  action: Exclude<Action, "list">,
  values: Values<typeof flags>,
  id: string | undefined,
): (target: Target) => Promise<void> {
  switch (action) {
    case "pause": {
      const durationMs = parsePauseMs(values.for);
      return (target) => pause(target, durationMs, values.force === true);
    }
    case "resume":
      return resume;
    case "jobs": {
      const [states, limit] = [parseStates(values.state), parseLimit(values)];
      return (target) => printJobs(target, states, limit, values.failing === true);
    }
    case "show":
      return (target) => printJob(target, id!);
    case "cancel":
      return (target) => changeJob(target, action, id!, values.force === true);
    case "dead":
      return printDeadLetters;
    default:
      if ((values.all === true) === (id !== undefined))
        throw new UsageError("specify either an ID or --all");
      return (target) =>
        id === undefined ? changeDeadLetters(target, action) : changeJob(target, action, id);
  }
}

function parseStates(text: string | undefined): readonly JobState[] {
  const states = jobStates.filter((state) => text === undefined || state === text);
  if (states.length > 0) return states;
  throw new UsageError(
    `--state must be one of ${jobStates.join(", ")}, not ${JSON.stringify(text)}`,
  );
}

function parseLimit({ limit, all }: Values<typeof flags>): number {
  if (limit === undefined) return all ? Infinity : defaultLimit;
  if (all) throw new UsageError("specify either --limit or --all");
  return parseInteger("--limit", limit, 1, 1_000_000_000);
}
