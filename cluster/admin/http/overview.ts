import {
  getStateMachineName,
  type NodeStatus,
  type ServerStatus,
} from "../../../proto/nodeStatus.js";
import type { Member } from "../../../raft/core/index.js";
import type { StatusDetail } from "../../accessPolicy.js";
import { getLatency, getStages, sumReadsPerS, type ClusterView } from "../clusterView.js";
import { diagnose } from "../diagnosis/diagnosis.js";
import { Reachability } from "../diagnosis/reachability.js";
import type { AdminExtension } from "../extension.js";
import { findLeader, type Observation } from "../observer.js";
import type { Figure, NodeView, Overview } from "../apiTypes.js";

export function buildOverview(
  view: ClusterView,
  detail: StatusDetail,
  extension?: Pick<AdminExtension, "getUsage">,
): Overview {
  const { raft } = view.config.replica;
  const latest = view.getLatest(detail);
  const { nodes, atMs } = latest;
  const { severity, sentence, faultTolerance, findings } = diagnose(nodes, atMs);
  const leader = findLeader(nodes);
  const reachability = new Reachability(nodes);
  const own = nodes.find(({ id }) => id === raft.id)?.status ?? null;
  const isBrief = detail === "brief";
  const status = isBrief ? null : (leader?.status ?? own);
  const load = leader?.status?.Load ?? null;
  const { Connections = -1, MaxConnections = -1 } = own?.Load ?? {};
  const connections = { name: "Connections", value: Connections, max: MaxConnections };
  const { getUsage = getLogUsage } = extension ?? {};
  return {
    nowMs: atMs,
    node: raft.id,
    clusterId: raft.committedMembers.clusterId ?? "",
    clusterName: view.config.clusterName,
    stateMachine: getStateMachineName(view.config.replica.status.Application ?? ""),
    leader: leader?.id ?? null,
    term: raft.term,
    isBrief,
    verdict: severity,
    sentence,
    faultTolerance,
    findings: [...findings],
    nodes: raft.members.members.map((member) => ({
      ...toNodeView(member, latest, leader, raft.id),
      links: reachability.getLinks(member.id),
    })),
    rates: {
      readsPerS: isBrief ? -1 : sumReadsPerS(nodes),
      writesPerS: load?.WritesPerS ?? -1,
    },
    stages: getStages(load),
    put: getLatency(load, "total"),
    usage: status === null ? [] : [...getUsage(status, nodes), connections],
  };
}

function getLogUsage({ CommitIndex, LogBytes, SnapshotBytes }: ServerStatus): Figure[] {
  return [
    { name: "Commit index", value: CommitIndex },
    { name: "Log on disk", value: LogBytes, isBytes: true },
    { name: "Last snapshot", value: SnapshotBytes || -1, isBytes: true },
  ];
}

function toNodeView(
  { id, addresses, role }: Member,
  { nodes, atMs }: Observation,
  leader: NodeStatus | undefined,
  me: number,
): Omit<NodeView, "links"> {
  const status = nodes.find((node) => node.id === id)?.status ?? null;
  const load = status?.Load ?? null;
  const peer = leader?.status?.Peers.find(({ NodeId }) => NodeId === id);
  // A new leader resets every match index to 0, so 0 means unknown.
  const isMatchKnown = peer !== undefined && peer.MatchIndex > 0;
  const lagEntries = isMatchKnown ? leader!.status!.LastLogIndex - peer.MatchIndex : -1;
  return {
    id,
    addresses: [...addresses],
    role: id === leader?.id ? "leader" : role === "voter" ? "follower" : role,
    isSelf: id === me,
    reachable: status !== null && peer?.Reachable !== false,
    lagEntries: id === leader?.id ? 0 : lagEntries,
    version: status?.Version ?? "",
    unappliedEntries: load === null ? -1 : status!.CommitIndex - status!.LastApplied,
    startedMs: status?.UptimeMs ? atMs - status.UptimeMs : -1,
    syncP99Ms: load?.SyncP99Ms ?? -1,
    diskFreeBytes: status?.DiskIsLow || status?.DiskFreeBytes ? status.DiskFreeBytes : -1,
    memoryBytes: load?.MemoryBytes ?? -1,
  };
}
