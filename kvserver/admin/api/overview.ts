import type { NodeStatus } from "../../../proto/status.js";
import type { Member } from "../../../raft/core/members.js";
import { latencyOf, stagesOf, sumOf, type ClusterView } from "../clusterView.js";
import { leaderOf, type Observation } from "../observer.js";
import type { NodeView, Overview } from "./types.js";

/** @param seesClients whether the response may include client addresses and user names. */
export function overviewOf(view: ClusterView, seesClients: boolean): Overview {
  const { raft } = view.config;
  const { nodes, atMs } = view.latest;
  const { severity, sentence, mayFail, findings } = view.verdict(seesClients);
  const leader = leaderOf(nodes);
  const own = nodes.find(({ id }) => id === raft.id)?.status ?? null;
  const status = leader?.status ?? own;
  const load = leader?.status?.Load ?? null;
  return {
    nowMs: atMs,
    node: raft.id,
    leader: leader?.id ?? null,
    term: raft.term,
    verdict: severity,
    sentence,
    mayFail,
    findings: [...findings],
    nodes: raft.members.members.map((member) => nodeView(member, view.latest, leader, raft.id)),
    rates: {
      readsPerS: sumOf(nodes, "ReadsPerS"),
      writesPerS: load?.WritesPerS ?? -1,
      watchEventsPerS: sumOf(nodes, "WatchEventsPerS"),
    },
    stages: stagesOf(load),
    put: latencyOf(load, "total"),
    store: {
      revision: status?.Revision ?? -1,
      keys: status?.Keys ?? -1,
      dataBytes: status?.DataBytes ?? -1,
      maxDataBytes: status?.MaxDataBytes ?? -1,
      historyBytes: status?.HistoryBytes ?? -1,
      leases: status?.Leases ?? -1,
      watchers: sumOf(nodes, "Watchers"),
      sessions: status?.Sessions ?? -1,
      connections: own?.Load?.Connections ?? -1,
      maxConnections: own?.Load?.MaxConnections ?? -1,
    },
  };
}

function nodeView(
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
  const behindEntries = isMatchKnown ? leader!.status!.LastLogIndex - peer.MatchIndex : -1;
  return {
    id,
    addresses: [...addresses],
    role: id === leader?.id ? "leader" : role === "voter" ? "follower" : role,
    isSelf: id === me,
    answers: status !== null && peer?.Answers !== false,
    behindEntries: id === leader?.id ? 0 : behindEntries,
    version: status?.Version ?? "",
    startedMs: status?.UptimeMs ? atMs - status.UptimeMs : -1,
    syncP99Ms: load?.SyncP99Ms ?? -1,
    diskFreeBytes: status?.DiskIsLow || status?.DiskFreeBytes ? status.DiskFreeBytes : -1,
    memoryBytes: load?.MemoryBytes ?? -1,
  };
}
