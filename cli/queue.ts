/** `mprpc-raft queue`: shows the queues, and retries or discards dead letters. */

import type { ClerkError, Namespace } from "../clerk/index.js";
import { listQueues, Queue, type JobInfo } from "../clerk/recipes/index.js";
import { escapeControls } from "../lib/escape.js";
import { exitCodes, UsageError, type Command } from "./commandLine.js";
import { formatLines, formatRows, recipeFlags } from "./cron.js";
import { parseNamespace } from "./namespaceFlag.js";
import { getExitCode, withClerk } from "./openClerk.js";

const flags = { "--all": "all dead letters of the queue, instead of one", ...recipeFlags } as const;

const subcommands = {
  list: { description: "list the queues, with the number of jobs in each state" },
  dead: { operands: "<name>", description: "list the dead letters; --json adds their stacks" },
  retry: { operands: "<name> [id]", description: "enqueue a dead letter again", flags: ["all"] },
  discard: { operands: "<name> [id]", description: "delete a dead letter", flags: ["all"] },
};

const notes = `With --all, a dead letter that fails does not stop the others.

Exit codes: 0 success; 1 failure; 2 usage error; 3 a write failed but may have
been applied.`;

/** How many dead letters are changed at once. The Clerk combines their writes, so that they share a sync. */
const batchSize = 256;

export const command: Command<typeof flags> = {
  name: "npx mprpc-raft queue",
  description: "Shows the queues, and manages the jobs that have used up their attempts.",
  notes,
  flags,
  subcommands,
  getExitCode,
  async run(values, [action, name = "", id], terminal) {
    const { json = false, all = false } = values;
    const isChange = action === "retry" || action === "discard";
    if (isChange && all === (id !== undefined))
      throw new UsageError("specify either an ID or --all");
    const prefix = parseNamespace(values);
    let failures: Failure[] = [];
    const text = await withClerk(values, terminal, {}, async (clerk) => {
      const namespace = clerk.namespace(prefix);
      if (action === "list") return list(namespace, json);
      const queue = new Queue(namespace, name);
      if (!isChange) return listDead(queue, json);
      let count = 1;
      if (id === undefined) {
        // List all of them first, so that a job that fails again is not retried twice.
        const ids = await queue.listDeadIds();
        ({ count, failures } = await changeAll(ids, (each) => queue[action](each)));
      } else if (!(await queue[action](id)))
        throw new Error(`queue "${name}" has no dead letter ${id}`);
      return json
        ? formatLines([{ count }])
        : `${action === "retry" ? "retried" : "discarded"}: ${count}\n`;
    });
    await terminal.writeOut(text);
    if (failures.length === 0) return exitCodes.done;
    // An unknown outcome decides the exit code.
    const failure = failures.find(({ error }) => error.mayHaveHappened) ?? failures[0]!;
    const others = failures.length > 1 ? ` and ${failures.length - 1} more` : "";
    terminal.writeErr(
      `failed to ${action} ${escapeControls(failure.id)}${others}; run the command again for the remaining dead letters\n`,
    );
    throw failure.error;
  },
};

interface Failure {
  readonly id: string;
  readonly error: ClerkError;
}

/** Counts the changes that succeed. Stops early only in an outage, in which every batch would wait for its timeout. */
async function changeAll(
  ids: readonly string[],
  change: (id: string) => Promise<boolean>,
): Promise<{ count: number; failures: Failure[] }> {
  const failures: Failure[] = [];
  let count = 0;
  for (let at = 0; at < ids.length; at += batchSize) {
    const batch = ids.slice(at, at + batchSize);
    let timeouts = 0;
    const tryChange = async (id: string): Promise<void> => {
      try {
        if (await change(id)) count++;
      } catch (error) {
        failures.push({ id, error: error as ClerkError });
        if (["TIMEOUT", "UNREACHABLE"].includes((error as ClerkError).code)) timeouts++;
      }
    };
    await Promise.all(batch.map(tryChange));
    if (timeouts === batch.length) break;
  }
  return { count, failures };
}

async function list(namespace: Namespace, json: boolean): Promise<string> {
  const queues = [];
  for (const name of await listQueues(namespace))
    queues.push({ name, ...(await new Queue(namespace, name).counts()) });
  const columns = ["name", "waiting", "delayed", "active", "dead", "workers"] as const;
  const rows = queues.map((queue) => columns.map((column) => queue[column]));
  return json
    ? formatLines(queues)
    : formatRows(
        columns.map((it) => it.toUpperCase()),
        rows,
      );
}

async function listDead(queue: Queue, json: boolean): Promise<string> {
  const letters = await readDead(queue);
  if (json) return formatLines(letters);
  const rows = letters.map(({ id, attempts, message, error }) => [
    id,
    attempts,
    JSON.stringify(message ?? null).slice(0, 60),
    error?.split("\n", 1)[0] ?? "",
  ]);
  return formatRows(["ID", "ATTEMPTS", "MESSAGE", "ERROR"], rows);
}

async function readDead(queue: Queue): Promise<JobInfo[]> {
  const letters = [];
  for await (const letter of queue.deadLetters()) letters.push(letter);
  return letters;
}
