import {
  isBrief,
  type NodeAnswer,
  type NodeStatus,
  type ServerStatus,
} from "../../proto/status.js";
import { formatBytes } from "../../lib/bytes.js";
import type { Finding, Severity } from "./api/types.js";
import { availabilityFindings, formatNodes } from "./availability.js";
import { certificateFindings } from "./certificates.js";
import { clockFindings } from "./clocks.js";
import { diskFindings } from "./disks.js";
import { floodFindings } from "./flood.js";
import { maxLagEntries, Reachability, type FaultTolerance } from "./reachability.js";
import { versionFindings } from "./versions.js";
import { watcherFindings } from "./watchers.js";

export interface Verdict {
  readonly severity: Severity;
  /** Such as "Healthy. One more node may fail." */
  readonly sentence: string;
  /** How many more voters are known to be dispensable, whichever fail: see `Reachability.getFaultTolerance`. */
  readonly mayFail: number;
  /** The worst first. */
  readonly findings: readonly Finding[];
}

/** The share of a limit at which an operator should be told. */
const nearlyFull = 0.8;
/** More elections than this in ten minutes can't be explained by a rolling update. */
const usualElections = 5;
/** With one of these, whether the next failure stops the cluster depends on which node fails, and when. */
const uncertainFindings = new Set(["links-broken", "node-cut-off", "node-behind", "node-stalled"]);
const severities: readonly Severity[] = ["critical", "warning", "notice", "ok"];

/**
 * Says what is wrong with a cluster, why, and what to do: for the page, `mprpc doctor`, and the alerts. What the
 * nodes say of themselves is all that this needs, provided that they were asked to probe their peers.
 *
 * - critical: clients notice it now.
 * - warning: the next failure may stop the cluster, or something will soon.
 * - notice: there is time.
 */
export function diagnose(nodes: readonly NodeStatus[], nowMs: number): Verdict {
  const answers = nodes.flatMap(({ id, address, status }) =>
    status === null ? [] : [{ id, address, status }],
  );
  const newest = answers.reduce<ServerStatus | null>(
    (best, { status }) => (best === null || status.CommitIndex > best.CommitIndex ? status : best),
    null,
  );
  // A brief status has no voters.
  const voters = newest?.Voters.length ? newest.Voters : nodes.map(({ id }) => id);
  const reachability = new Reachability(nodes);
  const tolerance = reachability.getFaultTolerance(voters);
  const findings = [
    ...availabilityFindings(reachability, answers, voters),
    ...secrecyFindings(answers),
    ...loadFindings(answers),
    ...answers.flatMap((answer) => [
      ...certificateFindings(answer, nowMs),
      ...connectionFindings(answer),
      ...backupFindings(answer),
      ...watcherFindings(answer),
    ]),
    ...followerFindings(answers),
    ...dataFindings(answers),
    ...clockFindings(nodes),
    ...versionFindings(answers),
  ].sort((a, b) => rankOf(a) - rankOf(b));
  const severity = findings[0]?.severity ?? "ok";
  const sentence = sentenceOf(findings, voters.length, tolerance);
  return { severity, sentence, mayFail: Math.max(0, tolerance.min), findings };
}

/** The worst first. A flood comes before other findings of the same severity, because it may be their cause. */
function rankOf({ id, severity }: Finding): number {
  return 2 * severities.indexOf(severity) - (id === "client-flood" ? 1 : 0);
}

function sentenceOf(
  findings: readonly Finding[],
  voters: number,
  { min, max }: FaultTolerance,
): string {
  const [worst] = findings;
  if (worst?.id === "cannot-connect") return `${worst.what}.`;
  // The other nodes work on without a node whose certificate has expired.
  const felt = findings.find(
    ({ id, severity }) => severity === "critical" && id !== "certificate-expired",
  );
  const state =
    felt !== undefined
      ? `${felt.what}.`
      : worst?.severity === "critical" || worst?.severity === "warning"
        ? `The cluster works, but ${inSentence(worst, findings)}.`
        : "Healthy.";
  if (felt?.id === "no-leader") return state;
  if (voters === 1) return `${state} This is the only node: if it fails, the cluster stops.`;
  const isCertain = findings.every(({ id }) => !uncertainFindings.has(id));
  if (max <= 0)
    return `${state} If one more node fails, the cluster ${isCertain ? "stops" : "may stop"}.`;
  if (min < max)
    return `${state} Fault tolerance can't be verified: it is at most ${max} of ${voters} nodes.`;
  return `${state} ${min === 1 ? "One more node" : `${min} more nodes`} may fail.`;
}

/** Reports several nodes that don't answer as one finding. */
function inSentence({ id, what }: Finding, findings: readonly Finding[]): string {
  const down = findings.filter((finding) => finding.id === "node-down").map(({ node }) => node!);
  if (id === "node-down" && down.length > 1) return `${formatNodes(down)} do not answer`;
  return lowered({ what });
}

function lowered({ what }: Pick<Finding, "what">): string {
  return `${what.charAt(0).toLowerCase()}${what.slice(1)}`;
}

/** A client that is not allowed to see the status must not conclude that the cluster is healthy. */
function secrecyFindings(answers: readonly NodeAnswer[]): Finding[] {
  const brief = answers.filter(({ status }) => isBrief(status)).map(({ id }) => id);
  if (brief.length === 0) return [];
  const isPartial = brief.length < answers.length;
  return [
    {
      id: "not-told",
      severity: "warning",
      what: isPartial
        ? `This client is not allowed to see the status of ${formatNodes(brief)}`
        : "The nodes do not tell this client how they are",
      why: "only clients that may read all keys learn more than who leads",
      doNext: isPartial
        ? "The other nodes accept this client's credentials, so check the clock and the ca.crt there"
        : "Log in as a user who may read all keys, or show such a certificate (--login or --certs)",
    },
  ];
}

/** A flood slows disks down and makes nodes look for a new leader. These effects are then not reported separately. */
function loadFindings(answers: readonly NodeAnswer[]): Finding[] {
  const [floods, disks] = [floodFindings(answers), diskFindings(answers)];
  const elections = electionFindings(answers);
  const [flood] = floods;
  if (flood?.id !== "client-flood") return [...floods, ...disks, ...elections];
  const effects = [...disks.filter(({ id }) => id === "disk-slow"), ...elections];
  const others = disks.filter((finding) => !effects.includes(finding));
  if (effects.length === 0) return [flood, ...others];
  const why = `${flood.why}. This may also be the reason for: ${effects.map(lowered).join("; ")}`;
  return [{ ...flood, why }, ...others];
}

function electionFindings(answers: readonly NodeAnswer[]): Finding[] {
  // A node that was away learns of many terms at once, so the nodes that have seen fewer are right.
  const seen = answers.map(({ status }) => status.Load?.Elections ?? 0).sort((a, b) => a - b);
  const elections = seen[Math.floor((seen.length - 1) / 2)] ?? 0;
  if (elections <= usualElections) return [];
  return [
    {
      id: "many-elections",
      severity: "warning",
      what: `The cluster has held ${elections} elections in the last ten minutes`,
      why: "requests wait during each election. The nodes elect another leader when they don't hear from the present one in time",
      doNext:
        'Look for the nodes that led ("What happened" on the page): their processors, disks and network may be overloaded',
    },
  ];
}

function connectionFindings({ id, status: { Load } }: NodeAnswer): Finding[] {
  if (Load === null || Load.Connections < nearlyFull * Load.MaxConnections) return [];
  return [
    {
      id: "connections-full",
      severity: Load.Connections >= Load.MaxConnections ? "critical" : "warning",
      node: id,
      what: `Node ${id} is ${Load.Connections >= Load.MaxConnections ? "at" : "near"} its connection limit (${Load.Connections} of ${Load.MaxConnections})`,
      why: "at the limit, the node closes each further connection",
      doNext:
        "Find out who opens so many (ss -tn on that machine), or raise maxConnections and the limit of open files (ulimit -n)",
    },
  ];
}

function backupFindings({ id, status: { BackupProblem } }: NodeAnswer): Finding[] {
  if (BackupProblem === "") return [];
  return [
    {
      id: "backup-failed",
      severity: "warning",
      node: id,
      what: `The last scheduled backup of node ${id} has failed`,
      why: BackupProblem,
      doNext: `Make room in the folder that backupDir of node ${id} names, or change the setting. The node tries again each minute`,
    },
  ];
}

function followerFindings(answers: readonly NodeAnswer[]): Finding[] {
  const leader = answers.find(({ status }) => status.Role === "leader");
  if (leader === undefined) return [];
  const findings: Finding[] = [];
  for (const { NodeId, MatchIndex, State, Answers } of leader.status.Peers) {
    if (!answers.some(({ id }) => id === NodeId)) continue;
    const behind = leader.status.LastLogIndex - MatchIndex;
    if (Answers && behind > maxLagEntries)
      findings.push({
        id: "node-behind",
        severity: "warning",
        node: NodeId,
        what: `Node ${NodeId} lacks ${behind.toLocaleString("en-US")} entries of the log`,
        why:
          State === "snapshot"
            ? "it is getting a snapshot of all data, because it was away for long"
            : "its disk or its network is slower than the writes, or it has just started",
        doNext: `Wait. If the number does not fall, look at the disk and the network of node ${NodeId}`,
      });
  }
  return findings;
}

function dataFindings(answers: readonly NodeAnswer[]): Finding[] {
  const findings: Finding[] = [];
  const leader = answers.find(({ status }) => status.Role === "leader") ?? answers[0];
  const { DataBytes = 0, MaxDataBytes = 0 } = leader?.status ?? {};
  if (MaxDataBytes > 0 && DataBytes >= nearlyFull * MaxDataBytes) {
    const isFull = DataBytes >= MaxDataBytes;
    const usage = `${formatBytes(DataBytes)} of ${formatBytes(MaxDataBytes)}`;
    findings.push({
      id: "data-full",
      severity: isFull ? "critical" : "warning",
      what: isFull
        ? `Storage is full (${usage}): writes are rejected`
        : `Storage is nearly full (${usage})`,
      why: "at the limit (maxDataBytes), the cluster rejects writes that add data. Reads and deletes still work",
      doNext:
        'Delete keys, or raise maxDataBytes on every node (docs/guides/cluster.md, "How much data fits")',
    });
  }
  findings.push(...differenceFindings(answers));
  return findings;
}

/** What the node that has applied the most says about the last comparison of all nodes: see `StateChecks`. */
function differenceFindings(answers: readonly NodeAnswer[]): Finding[] {
  const newest = answers.toSorted((a, b) => b.status.LastApplied - a.status.LastApplied)[0];
  const nodes = newest?.status.DifferingNodes ?? [];
  if (nodes.length === 0) return [];
  const isMinority = nodes.length <= (newest!.status.Voters.length - 1) / 2;
  const names = nodes.join(", ");
  return [
    {
      id: "replicas-differ",
      severity: isMinority ? "warning" : "critical",
      what: isMinority
        ? `The data of node ${names} is wrong`
        : `The data of nodes ${names} differs`,
      why: isMinority
        ? "a majority of the nodes has other data: a bug, or memory that has lost a bit"
        : "no majority has the same data, so nobody knows which is right. Nothing was changed",
      doNext: isMinority
        ? "The node rebuilds itself from the others. If this happens again, test the memory of its machine"
        : 'Start the nodes that are down: with a majority that agrees, the others rebuild themselves. Otherwise compare the nodes (docs/guides/cluster.md, "When nodes have different data")',
    },
  ];
}
