/** `mprpc-raft history`: shows or changes the history's retention policy. */

import type { Clerk, Retention } from "../clerk/clerk.js";
import { formatBytes } from "../lib/bytes.js";
import { formatExactDuration } from "../lib/duration.js";
import { exitCodes, type Command } from "./commandLine.js";
import { clusterFlags, withClerk } from "./openClerk.js";
import { parseQuantity, sizeUnits, timeUnits } from "./quantity.js";

const description = `Changes the given limits of the cluster's history, and prints both. Watches and
reads of past revisions need the history. A revision is compacted once it
exceeds either limit. "npx mprpc-raft status" shows how far back the history
reaches at least.

Until --max-age is set, the history reaches back up to one hour. Until either
limit is set, revisions older than five minutes are kept only up to 64MiB, or the
data's size if that is more. The same size applies while the age is unlimited and
--max-bytes has never been set.`;

const notes = `Requires administrator permissions.`;

const flags = {
  "--max-age <time>": `age at which a replaced revision is compacted, in ms, s, m, h or d,
    such as 15m, or "unlimited" (initially 1h, or unlimited with etcdPort)`,
  "--max-bytes <size>": `size of the history, in bytes, KiB, MiB or GiB, such as 4GiB (initially 1GiB,
    or 8MiB to 32MiB on embedded nodes). It gets less if the data leaves less of the storage quota`,
  ...clusterFlags,
} as const;

export const command: Command<typeof flags> = {
  name: "npx mprpc-raft history",
  description,
  notes,
  flags,
  run(values, _operands, terminal) {
    const change = {
      maxAgeMs:
        values.maxAge === "unlimited"
          ? Infinity
          : parseQuantity("--max-age", values.maxAge, timeUnits, "15m"),
      maxBytes: parseQuantity("--max-bytes", values.maxBytes, sizeUnits, "4GiB"),
    };
    return withClerk(values, terminal, {}, async (clerk) => {
      const policy = await clerk.setRetention(change);
      await terminal.writeOut(describePolicy(policy, await getMaxOldBytes(clerk)));
      return exitCodes.done;
    });
  },
};

/** Returns the size limit for old revisions, or 0 if there is none. */
async function getMaxOldBytes(clerk: Clerk): Promise<number> {
  const statuses = (await clerk.status()).flatMap(({ status }) => status ?? []);
  const status = statuses.find(({ role }) => role === "leader") ?? statuses[0];
  return status?.maxOldHistoryBytes ?? 0;
}

function describePolicy({ maxAgeMs, maxBytes }: Retention, maxOldBytes: number): string {
  const isUnlimited = maxAgeMs === Infinity;
  const isInitial = !isUnlimited && maxOldBytes > 0;
  const age = isUnlimited
    ? "indefinitely"
    : `for ${isInitial ? "up to " : ""}${formatExactDuration(maxAgeMs)}`;
  let text = `The history is retained ${age}, up to ${formatBytes(maxBytes)}.\n`;
  if (maxOldBytes > 0 && maxOldBytes < maxBytes)
    text += `Revisions older than five minutes are retained only up to ${formatBytes(maxOldBytes)}, until ${isInitial ? "a limit" : "--max-bytes"} is set.\n`;
  return text;
}
