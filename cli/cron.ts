/** `mprpc-raft cron`: shows the schedules and their last runs. */

import { listSchedules, type Schedule } from "../clerk/recipes/index.js";
import { getErrorLine } from "../lib/errorLine.js";
import { exitCodes, type Command } from "./commandLine.js";
import { parseNamespace } from "./namespaceFlag.js";
import { withClerk } from "./openClerk.js";
import { recipeFlags, withNamespaceHint } from "./recipes/namespaces.js";
import { formatLines, formatRows, formatTime } from "./recipes/output.js";

export const command: Command<typeof recipeFlags> = {
  name: "npx mprpc-raft cron",
  description: "Lists the cron jobs, with their next tick and their last run. Times are in UTC.",
  notes: `NEXT follows from the schedule, even if no process runs the job any more.
Without --namespace, other namespaces that have cron jobs are named on stderr.`,
  flags: recipeFlags,
  run(values, _operands, terminal) {
    const prefix = parseNamespace(values);
    return withClerk(values, terminal, { opensStore: true }, async (clerk) => {
      await withNamespaceHint({ clerk, values, terminal }, "schedules", async () => {
        const schedules = await listSchedules(clerk.namespace(prefix));
        await terminal.writeOut(values.json ? formatLines(schedules) : formatSchedules(schedules));
      });
      return exitCodes.done;
    });
  },
};

function formatSchedules(schedules: readonly Schedule[]): string {
  const rows = schedules.map(({ name, expression, timeZone, nextMs, lastRun }) => [
    name,
    `${expression} (${timeZone})`,
    formatTime(nextMs),
    formatTime(lastRun?.scheduledMs),
    (lastRun?.status ?? "-") + (lastRun?.error ? `: ${getErrorLine(lastRun.error)}` : ""),
  ]);
  return formatRows(["NAME", "SCHEDULE", "NEXT", "LAST", "RESULT"], rows);
}
