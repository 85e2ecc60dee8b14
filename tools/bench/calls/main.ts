/** Times the calls that applications make, beside the same work by hand or by a peer, and beside another checkout. */

import { fork } from "node:child_process";
import { once } from "node:events";
import path from "node:path";
import { parseArgs } from "node:util";
import { formatFigure, formatRatio, median } from "../support/results.js";
import { orUsage } from "../support/usage.js";
import type { CallRow } from "./group.js";

const groups = ["values", "messages", "connect", "starting", "others"];

const help = `usage: npm run bench -- calls [options]

  --with DIR    also measure another checkout of this project, in which npm ci has run
  --group LIST  groups, separated by commas (${groups.join(",")})
  --only TEXT   only the rows whose name contains TEXT
  --rounds N    number of processes for each group and checkout (3)
  --scale X     multiplies the duration of each measurement (1)

A ratio is this checkout's cost divided by the other one: the median of the rounds.
The group "starting" needs an official build of Node.js, such as the npm package node@24.`;

const options = orUsage(help, () => {
  const parsed = parseArgs({
    options: {
      with: { type: "string" },
      group: { type: "string", default: groups.join(",") },
      only: { type: "string", default: "" },
      rounds: { type: "string", default: "3" },
      scale: { type: "string", default: "1" },
      help: { type: "boolean", short: "h", default: false },
    },
  });
  for (const group of parsed.values.group.split(","))
    if (!groups.includes(group)) throw new Error(`--group: unknown group "${group}"`);
  for (const name of ["rounds", "scale"] as const)
    if (!(Number(parsed.values[name]) > 0)) throw new Error(`--${name} must be a positive number`);
  return parsed;
});

async function runGroup(group: string, checkout: string): Promise<CallRow[]> {
  const args = [group, path.resolve(checkout), options.scale, options.only];
  const child = fork(new URL("runGroup.js", import.meta.url), args);
  let rows: CallRow[] | undefined;
  child.on("message", (message) => (rows = message as CallRow[]));
  await once(child, "close");
  if (rows === undefined) throw new Error(`the group ${group} failed in ${checkout}`);
  return rows;
}

function toReference(rows: readonly CallRow[]): string {
  return formatRatio(median(rows.map((row) => row.cost / (row.reference?.cost ?? NaN))));
}

function summarize(ours: readonly CallRow[], theirs: readonly CallRow[]): Record<string, string> {
  const { unit, reference } = ours[0]!;
  const own = {
    cost: `${formatFigure(median(ours.map(({ cost }) => cost)))} ${unit}`,
    reference: reference?.name ?? "–",
    "this / reference": toReference(ours),
  };
  if (options.with === undefined) return own;
  const ratios = ours.map(({ cost }, round) => cost / (theirs[round]?.cost ?? NaN));
  return {
    ...own,
    "other / reference": toReference(theirs),
    "this / other": formatRatio(median(ratios)),
  };
}

for (const group of options.group.split(",")) {
  const sides = [".", options.with].map((checkout) => ({ checkout, rows: [] as CallRow[] }));
  for (let round = 0; round < Number(options.rounds); round++)
    for (const { checkout, rows } of round % 2 === 0 ? sides : sides.toReversed())
      if (checkout !== undefined) rows.push(...(await runGroup(group, checkout)));
  const table: Record<string, Record<string, string>> = {};
  for (const { name } of sides[0]!.rows) {
    const [ours, theirs] = sides.map(({ rows }) => rows.filter((row) => row.name === name));
    table[name] = summarize(ours!, theirs!);
  }
  console.table(table);
}
