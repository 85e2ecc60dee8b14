import { formatBytes } from "../../../lib/bytes.js";
import type { NodeStatusReply } from "../../../proto/nodeStatus.js";
import type { Finding } from "../apiTypes.js";

/** A disk is slow above this median fsync latency, whatever its peers have. A spinning disk stays well below it. */
const slowSyncMs = 100;
/** It is also slow above this latency, if that is more than `outlierFactor` times that of its peers. */
const minOutlierSyncMs = 20;
const outlierFactor = 5;

export function diskFindings(reports: readonly NodeStatusReply[]): Finding[] {
  return reports.flatMap((report) => [
    ...(report.status.diskIsLow ? [describeFullDisk(report, reports)] : []),
    ...(isSlow(report, reports) ? [describeSlowDisk(report, reports)] : []),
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

function isSlow(report: NodeStatusReply, reports: readonly NodeStatusReply[]): boolean {
  const outlierMs = Math.max(minOutlierSyncMs, outlierFactor * getPeerSyncMs(report, reports));
  return getSyncMs(report) > Math.min(slowSyncMs, outlierMs);
}

/** Returns 0 if the node has no recent fsync samples. */
function getSyncMs({ status }: NodeStatusReply): number {
  return status.load?.syncP50Ms ?? 0;
}

/** Returns the median of the other nodes that have samples, or 0. */
function getPeerSyncMs({ id }: NodeStatusReply, reports: readonly NodeStatusReply[]): number {
  const othersMs = reports
    .filter((report) => report.id !== id)
    .map(getSyncMs)
    .filter((ms) => ms > 0)
    .sort((a, b) => a - b);
  return othersMs[Math.floor(othersMs.length / 2)] ?? 0;
}

function describeSlowDisk(report: NodeStatusReply, reports: readonly NodeStatusReply[]): Finding {
  const { id, status } = report;
  const peerMs = getPeerSyncMs(report, reports);
  const usual = peerMs > 0 ? `, compared with ${peerMs.toFixed(1)} ms on other nodes` : "";
  const fastVoters = reports.filter((it) => status.voters.includes(it.id) && !isSlow(it, reports));
  const hasFastQuorum = fastVoters.length > status.voters.length / 2;
  const check = `On node ${id}, check for write-heavy processes (iostat -x 1, iotop) and disk errors (dmesg, smartctl)`;
  let remedy = check;
  if (!hasFastQuorum) remedy = `${check}. If there are none, use a faster disk`;
  else if (status.role === "leader")
    remedy = `${check}. Node ${id} is the leader: restart it to move leadership to a node with a faster disk`;
  return {
    id: "disk-slow",
    severity: "warning",
    node: id,
    what: `The disk of node ${id} is slow`,
    why: `its median fsync latency is ${getSyncMs(report).toFixed(1)} ms${usual}. ${hasFastQuorum ? "Write latency is unaffected as long as the other nodes form a quorum" : "This increases the latency of every write"}`,
    remedy,
  };
}
