import { counter, gauge, type MetricFamily } from "../../../cluster/admin/metrics.js";
import { withDefaults } from "../../../cluster/admin/observer.js";
import type { Figure } from "../../../cluster/admin/apiTypes.js";
import { replicated } from "../../../proto/limits.js";
import type { NodeStatus, ServerStatus } from "../../../proto/nodeStatus.js";
import type { FrontEndParts } from "../../requests/serviceParts.js";

export function getStoreMetrics(server: FrontEndParts): MetricFamily[] {
  const { watches } = server;
  const status = withDefaults(server.status);
  return [
    gauge("mprpc_keys", "Number of keys in the store.", [status.Keys]),
    gauge("mprpc_data_bytes", "Memory used by the stored data.", [status.DataBytes]),
    gauge("mprpc_data_limit_bytes", "Storage quota, above which writes are rejected.", [
      status.MaxDataBytes,
    ]),
    gauge("mprpc_history_bytes", "Memory used by previous versions of keys.", [
      status.HistoryBytes,
    ]),
    gauge(
      "mprpc_history_limit_bytes",
      "History size above which the oldest revisions are compacted.",
      [status.HistoryLimitBytes],
    ),
    gauge("mprpc_history_seconds", "How far back the history reaches.", [status.HistoryMs / 1000]),
    gauge("mprpc_history_limit_seconds", "Age above which revisions are compacted.", [
      status.MaxHistoryMs / 1000,
    ]),
    gauge("mprpc_sessions", "Number of client sessions.", [status.Sessions]),
    gauge(
      "mprpc_sessions_limit",
      "Session count above which the least recently used session is evicted.",
      [replicated.maxSessions],
    ),
    gauge("mprpc_leases", "Number of leases held by clients.", [status.Leases]),
    counter("mprpc_watch_events_total", "Total number of watch events sent.", [watches.eventCount]),
    gauge("mprpc_watchers", "Number of watchers on this node.", [watches.watchers.length]),
    gauge(
      "mprpc_watchers_stalled",
      "Number of watchers whose clients have stopped reading events.",
      [watches.stalledWatchers.length],
    ),
  ];
}

/** See `AdminExtension.getUsage`. */
export function getStoreUsage(status: ServerStatus, nodes: readonly NodeStatus[]): Figure[] {
  const watchers = nodes.reduce((sum, node) => sum + (node.status?.Load?.Watchers ?? 0), 0);
  return [
    { name: "Data", value: status.DataBytes, max: status.MaxDataBytes, isBytes: true },
    { name: "History", value: status.HistoryBytes, isBytes: true },
    { name: "Keys", value: status.Keys },
    { name: "Revision", value: status.Revision },
    { name: "Sessions", value: status.Sessions },
    { name: "Leases", value: status.Leases },
    { name: "Watchers", value: watchers },
  ];
}
