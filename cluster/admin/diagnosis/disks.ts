import { formatBytes } from "../../../lib/bytes.js";
import type { NodeStatusReply } from "../../../proto/nodeStatus.js";
import type { Finding } from "../apiTypes.js";

/**
 * A disk is reported as slow if its median fsync latency exceeds `slowSyncMs` and is more than `slowSyncFactor` times
 * that of its peers.
 */
const slowSyncMs = 20;
const slowSyncFactor = 5;

export function diskFindings(reports: readonly NodeStatusReply[]): Finding[] {
  return reports.flatMap((report) => [
    ...(report.status.diskIsLow ? [describeFullDisk(report, reports)] : []),
    ...slowDiskFindings(report, reports),
  ]);
}

function describeFullDisk(
  { id, status }: NodeStatusReply,
  reports: readonly NodeStatusReply[],
): Finding {
  const all = reports.every((report) => report.status.diskIsLow);
  const affectsClients = all || status.role === "leader";
  return {
    id: "disk-full",
    severity: affectsClients ? "critical" : "warning",
    node: id,
    what: `The disk of node ${id} is full`,
    why: `only ${formatBytes(status.diskFreeBytes)} free, which is below diskReserveBytes. ${affectsClients ? "The cluster rejects writes" : "The node can't become the leader"} until space is freed`,
    remedy: `Free up space on the volume containing ${status.directory || "the data directory"}, or expand it. No restart is required`,
  };
}

function slowDiskFindings(
  { id, status }: NodeStatusReply,
  reports: readonly NodeStatusReply[],
): Finding[] {
  const others = reports.filter((report) => report.id !== id);
  // Ignore nodes that report 0, which means that they have no recent fsync samples.
  const othersMs = others
    .map((report) => report.status.load?.syncP50Ms ?? 0)
    .filter((ms) => ms > 0)
    .sort((a, b) => a - b);
  const usualMs = othersMs[Math.floor(othersMs.length / 2)] ?? 0;
  const syncMs = status.load?.syncP50Ms ?? 0;
  if (syncMs <= Math.max(slowSyncMs, slowSyncFactor * usualMs)) return [];
  const usual = usualMs > 0 ? `, compared with ${usualMs.toFixed(1)} ms on other nodes` : "";
  const isLeader = status.role === "leader" && others.length > 0;
  return [
    {
      id: "disk-slow",
      severity: "warning",
      node: id,
      what: `The disk of node ${id} is slow`,
      why: `its median fsync latency is ${syncMs.toFixed(1)} ms${usual}. ${others.length > 1 ? "Write latency is unaffected as long as the other nodes form a quorum" : "This increases the latency of every write"}`,
      remedy: `On node ${id}, check for write-heavy processes (iostat -x 1, iotop) and disk errors (dmesg, smartctl)${isLeader ? `. Node ${id} is the leader: restart it to move leadership to a node with a faster disk` : ""}`,
    },
  ];
}
