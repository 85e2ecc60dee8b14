import { formatDuration } from "../../../lib/duration.js";
import type { ClockOffset, NodeStatus } from "../../../proto/nodeStatus.js";
import type { Finding } from "../apiTypes.js";

interface NodeClock extends ClockOffset {
  readonly id: number;
}

/** Clock skew threshold, well above the typical NTP error. */
const maxSkewMs = 2_000;
/** The local clock, against which all offsets are measured. */
const localClock: ClockOffset = { minMs: 0, maxMs: 0 };

const impact =
  "Raft, leases and locks do not depend on the wall clock, but the TTLs of keys, certificate validation and the timestamps of logs and backups do";

/**
 * Reports clock skew. A node is flagged only if its clock deviates from a majority. Network latency is never mistaken
 * for skew.
 */
export function clockFindings(nodes: readonly NodeStatus[]): Finding[] {
  const clocks = nodes.flatMap(({ id, clockOffset }) =>
    clockOffset === undefined ? [] : [{ id, ...clockOffset }],
  );
  // Sort by precision: a slow response yields a wide offset interval, which is unsuitable as the reference.
  clocks.sort((a, b) => a.maxMs - a.minMs - (b.maxMs - b.minMs));
  const [mostPrecise] = clocks;
  if (mostPrecise === undefined) return [];
  const findSkewed = (reference: ClockOffset): NodeClock[] =>
    clocks.filter((clock) => Math.abs(measureSkewMs(clock, reference)) > maxSkewMs);
  if (findSkewed(localClock).length === clocks.length && findSkewed(mostPrecise).length === 0)
    return [
      {
        id: "clock-skew",
        severity: "warning",
        what: `The cluster's clock is ${describeSkew(mostPrecise, localClock)} this machine's`,
        why: `there is clock skew between this machine and the cluster. ${impact}`,
        remedy: "Check time synchronization on this machine and on the nodes (timedatectl)",
      },
    ];
  const majority = clocks.find(
    (clock) =>
      clock.maxMs - clock.minMs <= maxSkewMs && findSkewed(clock).length < clocks.length / 2,
  );
  if (majority !== undefined)
    return findSkewed(majority).map((clock) => ({
      id: "clock-skew",
      severity: "warning",
      node: clock.id,
      what: `The clock of node ${clock.id} is ${describeSkew(clock, majority)} the other nodes`,
      why: `most nodes agree to within ${formatDuration(maxSkewMs)}. ${impact}`,
      remedy: `Check time synchronization on node ${clock.id} (timedatectl). No restart is required`,
    }));
  const [other] = findSkewed(mostPrecise);
  if (other === undefined) return [];
  const [a, b] = other.id > mostPrecise.id ? [other, mostPrecise] : [mostPrecise, other];
  return [
    {
      id: "clock-skew",
      severity: "warning",
      what: `The clock of node ${a.id} is ${describeSkew(a, b)} that of node ${b.id}`,
      why: `no majority of nodes agrees on the time, so the skewed clock can't be identified. ${impact}`,
      remedy: "Check time synchronization on all nodes (timedatectl)",
    },
  ];
}

/** Returns the smallest skew consistent with the measurements; positive if `clock` is ahead of `reference`. */
function measureSkewMs(clock: ClockOffset, reference: ClockOffset): number {
  return Math.max(0, clock.minMs - reference.maxMs) + Math.min(0, clock.maxMs - reference.minMs);
}

/** Formats a skew, for example as "3 hours ahead of". */
function describeSkew(clock: ClockOffset, reference: ClockOffset): string {
  const skewMs = measureSkewMs(clock, reference);
  // The measurement falls short by the latency, which must not turn 3 hours into "2 hours 59 min".
  const roundedMs = Math.round(Math.abs(skewMs) / 1000) * 1000;
  return `${formatDuration(roundedMs)} ${skewMs > 0 ? "ahead of" : "behind"}`;
}
