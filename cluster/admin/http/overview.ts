import { dateNow } from "../../../lib/timers.js";
import {
  getStateMachineName,
  type NodeStatus,
  type ServerStatus,
} from "../../../proto/nodeStatus.js";
import type { Member } from "../../../raft/core/index.js";
import type { StatusDetail } from "../../accessPolicy.js";
import { hasLeader } from "../../replica/linearizableReads.js";
import type { Figure, Finding, NodeView, Overview } from "../apiTypes.js";
import { getLatency, getStages, sumReadsPerS, type ClusterView } from "../clusterView.js";
import { diagnose, type Verdict } from "../diagnosis/diagnosis.js";
import { Reachability } from "../diagnosis/reachability.js";
import type { AdminExtension } from "../extension.js";
import { findLeader, type Observation } from "../observer.js";

export function buildOverview(
  view: ClusterView,
  detail: StatusDetail,
  extension: Pick<AdminExtension, "getUsage"> = { getUsage: getLogUsage },
): Overview {
  const { raft } = view.config.replica;
  const latest = view.getLatest(detail);
  const { nodes, atMs } = latest;
  const { severity, sentence, faultTolerance, findings } =
    nodes.length === 0 ? describeUnknown(view) : diagnose(nodes, atMs);
  const leader = findWorkingLeader(view, nodes, findings);
  const reachability = new Reachability(nodes);
  const isBrief = detail === "brief";
  const load = leader?.status?.load ?? null;
  return {
    nowMs: nodes.length === 0 ? dateNow() : atMs,
    node: raft.id,
    clusterId: raft.committedMembers.clusterId ?? "",
    clusterName: view.config.clusterName,
    stateMachine: getStateMachineName(view.config.replica.status.application ?? ""),
    isEmbedded: view.config.replica.status.embedded === true,
    staleCause: findStaleCause(view, nodes, isBrief ? view.verdict("full").findings : findings),
    leader: leader?.id ?? null,
    term: raft.term,
    isBrief,
    verdict: severity,
    sentence,
    faultTolerance,
    findings: [...findings],
    nodes: raft.members.members.map((member) => ({
      ...toNodeView(member, latest, leader, raft.id),
      adminUrl: view.adminUrls.get(member.id) || null,
      links: reachability.getLinks(member.id),
    })),
    rates: {
      readsPerS: isBrief ? null : sumReadsPerS(nodes),
      writesPerS: load?.writesPerS ?? null,
    },
    stages: getStages(load),
    put: getLatency(load, "total"),
    usage: isBrief ? [] : listUsage(nodes, leader, raft.id, extension.getUsage),
  };
}

/** Stands in for the diagnosis while there is no poll to base one on. */
function describeUnknown({ isRemoved, config }: ClusterView): Omit<Verdict, "clusterId"> {
  const unknown = { faultTolerance: 0, findings: [] };
  if (!isRemoved) return { ...unknown, severity: "notice", sentence: "Connecting…" };
  const sentence = `Node ${config.replica.raft.id} was removed from the cluster, according to its peers.`;
  return { ...unknown, severity: "warning", sentence };
}

/** A leader keeps its role for an election timeout after it has lost its quorum, and the last poll may be seconds old. */
function findWorkingLeader(
  view: ClusterView,
  nodes: readonly NodeStatus[],
  findings: readonly Finding[],
): NodeStatus | undefined {
  const { raft } = view.config.replica;
  const leader = findLeader(nodes);
  const hasSteppedDown = leader?.id === raft.id && raft.status().role !== "leader";
  return hasSteppedDown || findings.some(({ id }) => id === "no-leader") ? undefined : leader;
}

/** @param findings those of the full status, so that a user with fewer permissions is warned too. */
function findStaleCause(
  view: ClusterView,
  nodes: readonly NodeStatus[],
  findings: readonly Finding[],
): Overview["staleCause"] {
  const { raft } = view.config.replica;
  if (nodes.length === 0) return view.isRemoved ? "removed" : "connecting";
  if (!hasLeader(raft) || findings.some(({ id }) => id === "no-leader")) return "noLeader";
  const own = findings.filter(({ node }) => node === raft.id);
  if (own.some(({ id }) => id === "node-loading")) return "loading";
  return own.some(({ id }) => id === "node-behind" || id === "node-stalled") ? "behind" : null;
}

/** The sizes are the leader's if there is one. The connections are always those of this node. */
function listUsage(
  nodes: readonly NodeStatus[],
  leader: NodeStatus | undefined,
  me: number,
  getUsage: AdminExtension["getUsage"],
) {
  const own = nodes.find(({ id }) => id === me)?.status ?? null;
  const status = leader?.status ?? own;
  if (status === null) return [];
  const { connections: value = null, maxConnections: max = null } = own?.load ?? {};
  return [...getUsage(status, nodes), { name: "Connections", value, max }];
}

function getLogUsage({ commitIndex, logBytes, snapshotBytes }: ServerStatus): Figure[] {
  return [
    { name: "Commit index", value: commitIndex },
    { name: "Log on disk", value: logBytes, isBytes: true },
    { name: "Last snapshot", value: snapshotBytes || null, isBytes: true },
  ];
}

function toNodeView(
  { id, addresses, role }: Member,
  { nodes, atMs }: Observation,
  leader: NodeStatus | undefined,
  me: number,
): Omit<NodeView, "links" | "adminUrl"> {
  const status = nodes.find((node) => node.id === id)?.status ?? null;
  const load = status?.load ?? null;
  const peer = leader?.status?.peers.find(({ nodeId }) => nodeId === id);
  return {
    id,
    addresses: [...addresses],
    role: id === leader?.id ? "leader" : role === "voter" ? "follower" : role,
    isSelf: id === me,
    reachable: status !== null && peer?.reachable !== false,
    lagEntries: id === leader?.id ? 0 : getLag(leader, peer?.matchIndex),
    version: status?.version ?? "",
    unappliedEntries: load === null ? null : status!.commitIndex - status!.lastApplied,
    startedMs: status?.uptimeMs ? atMs - status.uptimeMs : null,
    syncP99Ms: load?.syncP99Ms ?? null,
    diskFreeBytes: status?.diskIsLow || status?.diskFreeBytes ? status.diskFreeBytes : null,
    memoryBytes: load?.memoryBytes ?? null,
  };
}

/** A new leader resets every match index to 0, so 0 means unknown. */
function getLag(leader: NodeStatus | undefined, matchIndex = 0): number | null {
  return leader?.status && matchIndex > 0 ? leader.status.lastLogIndex - matchIndex : null;
}
