import type { NodeStatus } from "../../../proto/status.js";
import type { Member } from "../../../raft/core/members.js";
import type { StatusDetail } from "../../auth/accessPolicy.js";
import { getLatency, getStages, sumLoad, type ClusterView } from "../clusterView.js";
import { diagnose } from "../diagnosis/diagnosis.js";
import { findLeader, type Observation } from "../observer.js";
import type { NodeView, Overview } from "../types.js";

export function buildOverview(view: ClusterView, detail: StatusDetail): Overview {
  const { raft } = view.config.replica;
  const latest = view.getLatest(detail);
  const { nodes, atMs } = latest;
  const { severity, sentence, faultTolerance, findings } = diagnose(nodes, atMs);
  const leader = findLeader(nodes);
  const own = nodes.find(({ id }) => id === raft.id)?.status ?? null;
  const isBrief = detail === "brief";
  const status = isBrief ? null : (leader?.status ?? own);
  const load = leader?.status?.Load ?? null;
  return {
    nowMs: atMs,
    node: raft.id,
    clusterId: raft.committedMembers.clusterId ?? "",
    leader: leader?.id ?? null,
    term: raft.term,
    isBrief,
    verdict: severity,
    sentence,
    faultTolerance,
    findings: [...findings],
    nodes: raft.members.members.map((member) => toNodeView(member, latest, leader, raft.id)),
    rates: {
      readsPerS: isBrief ? -1 : sumLoad(nodes, "ReadsPerS"),
      writesPerS: load?.WritesPerS ?? -1,
      watchEventsPerS: isBrief ? -1 : sumLoad(nodes, "WatchEventsPerS"),
    },
    stages: getStages(load),
    put: getLatency(load, "total"),
    store: {
      revision: status?.Revision ?? -1,
      keys: status?.Keys ?? -1,
      dataBytes: status?.DataBytes ?? -1,
      maxDataBytes: status?.MaxDataBytes ?? -1,
      historyBytes: status?.HistoryBytes ?? -1,
      leases: status?.Leases ?? -1,
      watchers: isBrief ? -1 : sumLoad(nodes, "Watchers"),
      sessions: status?.Sessions ?? -1,
      connections: own?.Load?.Connections ?? -1,
      maxConnections: own?.Load?.MaxConnections ?? -1,
    },
  };
}

function toNodeView(
  { id, addresses, role }: Member,
  { nodes, atMs }: Observation,
  leader: NodeStatus | undefined,
  me: number,
): NodeView {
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
    startedMs: status?.UptimeMs ? atMs - status.UptimeMs : -1,
    syncP99Ms: load?.SyncP99Ms ?? -1,
    diskFreeBytes: status?.DiskIsLow || status?.DiskFreeBytes ? status.DiskFreeBytes : -1,
    memoryBytes: load?.MemoryBytes ?? -1,
  };
}
