/** `mprpc-raft data list`: a summary of a data directory. */

import path from "node:path";
import type { DataContext } from "../../cluster/backup/dataContext.js";
import {
  inspect,
  whileLocked,
  type NodeInspection,
} from "../../cluster/backup/inspectDirectory.js";
import { toHex } from "../../lib/bytes.js";
import { withoutSecrets } from "../../raft/core/index.js";
import type { LogReport, SegmentReport } from "../../raft/persister/inspection.js";
import { exitCodes } from "../commandLine.js";
import { formatCorruption, isStartable, listCorruptions, type Corruption } from "./corruption.js";

/** Resolves to the exit code. */
export async function list(
  directory: string,
  json: boolean,
  context: DataContext,
): Promise<number> {
  const inspection = await whileLocked(context, directory, () =>
    inspect(context.fs, directory, { readsSnapshots: false }),
  );
  const corruptions = listCorruptions(inspection);
  await context.writeOut(json ? asJson(inspection, corruptions) : asText(inspection, corruptions));
  return corruptions.length === 0 ? 0 : exitCodes.corrupt;
}

function asText(inspection: NodeInspection, corruptions: readonly Corruption[]): string {
  const { directory, clusterId, application, identity, segments, snapshots, logs, torn } =
    inspection;
  const rows: [string, string][] = [
    ["directory", directory],
    ["cluster", clusterId ?? "none"],
  ];
  if (application !== undefined) rows.push(["application", application]);
  if (identity !== null) {
    rows.push(["node", String(identity.nodeId)], ["storage id", toHex(identity.storageId)]);
    if (!identity.initialised)
      rows.push(["log", "not initialized: no write was ever acknowledged"]);
  }
  for (const log of logs) rows.push(...logRows(log));
  for (const segment of segments) rows.push(["segment", segmentLine(segment)]);
  for (const { meta, file, size, isIntact } of snapshots) {
    const bytes = size === null ? "unreadable" : `${size} bytes of state`;
    const whole = isIntact ? "" : ", corrupt";
    const location = `up to entry ${meta.index} (term ${meta.term})`;
    rows.push(["snapshot", `${path.basename(file)}  ${location}, ${bytes}${whole}`]);
  }
  if (torn !== null) {
    const location = `${path.basename(torn.file)} at byte ${torn.offset}`;
    const what = "incomplete final write, never acknowledged; the node truncates it at startup";
    rows.push(["torn", `${location}, ${torn.bytes} bytes: ${what}`]);
  }
  const text = rows.map(([name, value]) => `${name.padEnd(11)} ${value}\n`).join("");
  return text + corruptions.map(formatCorruption).join("");
}

function logRows({ hardState, last, entries }: LogReport): [string, string][] {
  const { term, votedFor, joining } = hardState;
  const vote = votedFor === -1 ? "nobody" : `node ${votedFor}`;
  const first = entries[0];
  const range =
    first === undefined
      ? `empty, continues after ${last.index} (term ${last.term})`
      : `entries ${first.index} (term ${first.term}) to ${last.index} (term ${last.term})`;
  return [
    ["term", `${term}, voted for ${vote}`],
    ["flags", joining === true ? "joining: not voting yet" : "none"],
    ["log", range],
  ];
}

function segmentLine({ file, fileBytes, end, ...segment }: SegmentReport): string {
  const { firstIndex, lastIndex, sealed, marked } = segment;
  const entries = lastIndex === 0 ? "no entries" : `entries ${firstIndex} to ${lastIndex}`;
  const notes = [entries, sealed ? "sealed" : "open"];
  if (marked > 0) notes.push(`known to be synced up to byte ${marked}`);
  return `${path.basename(file)}  ${end} of ${fileBytes} bytes used, ${notes.join(", ")}`;
}

function asJson(inspection: NodeInspection, corruptions: readonly Corruption[]): string {
  const { directory, clusterId = null, identity, segments, snapshots, logs, torn } = inspection;
  const report = {
    directory,
    clusterId,
    application: inspection.application ?? null,
    identity: identity === null ? null : { ...identity, storageId: toHex(identity.storageId) },
    logs: logs.map(({ hardState, last, entries }) => ({
      term: hardState.term,
      votedFor: hardState.votedFor,
      joining: hardState.joining === true,
      first: entries[0] === undefined ? null : { index: entries[0].index, term: entries[0].term },
      last,
    })),
    segments,
    snapshots: snapshots.map(({ meta: { index, term, members }, ...snapshot }) => ({
      index,
      term,
      members: members && withoutSecrets(members),
      ...snapshot,
    })),
    torn,
    corruptions,
    startable: isStartable(inspection),
  };
  return `${JSON.stringify(report, null, 2)}\n`;
}
