import path from "node:path";
import type { NodeAnswer } from "../../proto/status.js";
import { formatBytes } from "../../lib/bytes.js";
import type { Finding } from "./api/types.js";

/** A disk is slow if its median fsync latency exceeds both this threshold and a multiple of the other nodes'. */
const slowSyncMs = 20;
const slowSyncFactor = 5;

export function diskFindings(answers: readonly NodeAnswer[]): Finding[] {
  return answers.flatMap((answer) => [
    ...(answer.status.DiskIsLow ? [full(answer, answers)] : []),
    ...slow(answer, answers),
  ]);
}

function full({ id, status }: NodeAnswer, answers: readonly NodeAnswer[]): Finding {
  const all = answers.every((answer) => answer.status.DiskIsLow);
  const isFelt = all || status.Role === "leader";
  const { Directory } = status;
  return {
    id: "disk-full",
    severity: isFelt ? "critical" : "warning",
    node: id,
    what: `The disk of node ${id} is full`,
    why: `only ${formatBytes(status.DiskFreeBytes)} free, which is below diskReserveBytes. ${isFelt ? "The cluster rejects writes" : "The node can't become the leader"} until space is freed`,
    doNext: `Free up space on the disk with ${Directory || "the data directory"}, or enlarge the disk. The node then resumes automatically and reports this in its log${Directory && `: ${logOf(Directory)}`}`,
  };
}

function slow({ id, status }: NodeAnswer, answers: readonly NodeAnswer[]): Finding[] {
  const others = answers.filter((answer) => answer.id !== id);
  // A node that has not synced recently reports 0, which is not a measurement.
  const othersMs = others
    .map((answer) => answer.status.Load?.SyncP50Ms ?? 0)
    .filter((ms) => ms > 0)
    .sort((a, b) => a - b);
  const usualMs = othersMs[Math.floor(othersMs.length / 2)] ?? 0;
  const syncMs = status.Load?.SyncP50Ms ?? 0;
  if (syncMs <= Math.max(slowSyncMs, slowSyncFactor * usualMs)) return [];
  const usual = usualMs > 0 ? `, compared with ${usualMs.toFixed(1)} ms on other nodes` : "";
  const leads = status.Role === "leader" && others.length > 0;
  return [
    {
      id: "disk-slow",
      severity: "warning",
      node: id,
      what: `The disk of node ${id} is slow`,
      why: `its median sync latency is ${syncMs.toFixed(1)} ms${usual}. ${others.length > 1 ? "The other nodes commit writes without it, but if some of them fail, writes will wait for this disk" : "Writes wait for this disk"}`,
      doNext: `On the machine of node ${id}, check for write-heavy processes (iostat -x 1, iotop) and disk errors (dmesg, smartctl)${leads ? `. Node ${id} is the leader: restart it so that a node with a faster disk takes over` : ""}`,
    },
  ];
}

/** Describes the default locations of a node's log output. */
export function logOf(directory: string): string {
  return `"journalctl -u mprpc" or ${directory}.log`;
}

/** Guesses the data directory of an unresponsive node, assuming that all machines are set up alike. */
export function directoryOf(id: number, answers: readonly NodeAnswer[]): string | null {
  const known = answers.find(({ status }) => status.Directory !== "")?.status.Directory;
  return known === undefined ? null : path.join(path.dirname(known), `node${id}`);
}
