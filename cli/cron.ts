/** `mprpc-raft cron`: shows the schedules and their last runs. */

import { listSchedules } from "../clerk/recipes/index.js";
import { escapeControls, printableJson } from "../lib/escape.js";
import { exitCodes, type Command } from "./commandLine.js";
import { parseNamespace } from "./namespaceFlag.js";
import { clusterFlags, withClerk } from "./openClerk.js";
import { formatTable } from "./table.js";

export const recipeFlags = {
  "--namespace <prefix>":
    "the prefix of the namespace that the application uses, as text or hex:BYTES (default: none)",
  "--json": "print one JSON object per line",
  ...clusterFlags,
} as const;

export const command: Command<typeof recipeFlags> = {
  name: "npx mprpc-raft cron",
  description: "Lists the cron jobs, with their next tick and their last run. Times are in UTC.",
  flags: recipeFlags,
  run(values, _operands, terminal) {
    const prefix = parseNamespace(values);
    return withClerk(values, terminal, {}, async (clerk) => {
      const schedules = await listSchedules(clerk.namespace(prefix));
      const rows = schedules.map(({ name, expression, timeZone, nextMs, lastRun }) => [
        name,
        `${expression} (${timeZone})`,
        formatTime(nextMs),
        formatTime(lastRun?.scheduledMs),
        [lastRun?.status ?? "-", lastRun?.error?.split("\n", 1) ?? []].flat().join(": "),
      ]);
      await terminal.writeOut(
        values.json
          ? formatLines(schedules)
          : formatRows(["NAME", "SCHEDULE", "NEXT", "LAST", "RESULT"], rows),
      );
      return exitCodes.done;
    });
  },
};

export function formatLines(items: readonly object[]): string {
  return items.map((item) => `${printableJson(item)}\n`).join("");
}

/** The cells come from the store, so they may contain control characters. */
export function formatRows(
  heading: readonly string[],
  rows: readonly (string | number)[][],
): string {
  return formatTable(
    heading,
    rows.map((cells) => cells.map((cell) => escapeControls(String(cell)))),
  );
}

function formatTime(ms = Infinity): string {
  return ms === Infinity ? "-" : new Date(ms).toISOString().replace(".000", "");
}
