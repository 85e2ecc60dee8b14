/** `mprpc-raft queue`: shows the queues, and retries or discards dead letters. */

import type { Namespace } from "../clerk/index.js";
import { listQueues, Queue, type JobInfo } from "../clerk/recipes/index.js";
import { exitCodes, UsageError, type Command } from "./commandLine.js";
import { formatLines, formatRows, recipeFlags } from "./cron.js";
import { parseNamespace } from "./namespaceFlag.js";
import { withClerk } from "./openClerk.js";

const flags = { "--all": "all dead letters of the queue, instead of one", ...recipeFlags } as const;

const subcommands = {
  list: { description: "list the queues, with the number of jobs in each state" },
  dead: { operands: "<name>", description: "list the dead letters; --json adds their stacks" },
  retry: { operands: "<name> [id]", description: "enqueue a dead letter again", flags: ["all"] },
  discard: { operands: "<name> [id]", description: "delete a dead letter", flags: ["all"] },
};

export const command: Command<typeof flags> = {
  name: "npx mprpc-raft queue",
  description: "Shows the queues, and manages the jobs that have used up their attempts.",
  flags,
  subcommands,
  async run(values, [action, name = "", id], terminal) {
    const { json = false, all = false } = values;
    const isChange = action === "retry" || action === "discard";
    if (isChange && all === (id !== undefined))
      throw new UsageError("specify either an ID or --all");
    const prefix = parseNamespace(values);
    const text = await withClerk(values, terminal, {}, async (clerk) => {
      const namespace = clerk.namespace(prefix);
      if (action === "list") return list(namespace, json);
      const queue = new Queue(namespace, name);
      if (!isChange) return listDead(queue, json);
      let count = 0;
      for (const letter of id === undefined ? await readDead(queue) : [{ id }])
        if (await queue[action](letter.id)) count++;
      if (id !== undefined && count === 0)
        throw new Error(`queue "${name}" has no dead letter ${id}`);
      return json
        ? formatLines([{ count }])
        : `${action === "retry" ? "retried" : "discarded"}: ${count}\n`;
    });
    await terminal.writeOut(text);
    return exitCodes.done;
  },
};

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
