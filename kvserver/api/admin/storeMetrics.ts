import type { Figure } from "../../../cluster/admin/apiTypes.js";
import { counter, gauge, type MetricFamily } from "../../../cluster/admin/metrics.js";
import { replicated } from "../../../proto/limits.js";
import { withDefaults, type NodeStatus, type ServerStatus } from "../../../proto/nodeStatus.js";
import type { FrontEndParts } from "../../requests/serviceParts.js";

/** Returns no metrics while the state is loading, because their low values would suggest that data was lost. */
export function getStoreMetrics(server: FrontEndParts): MetricFamily[] {
  if (server.loading !== "") return [];
  const { watches } = server;
  const status = withDefaults(server.status);
  return [
    gauge("mprpc_keys", "Number of keys in the store.", [status.keys]),
    gauge("mprpc_data_bytes", "Memory used by the stored data.", [status.dataBytes]),
    gauge("mprpc_data_limit_bytes", "Storage quota, above which writes are rejected.", [
      status.maxDataBytes,
    ]),
    gauge("mprpc_history_bytes", "Memory used by previous versions of keys.", [
      status.historyBytes,
    ]),
    gauge(
      "mprpc_history_limit_bytes",
      "History size above which the oldest revisions are compacted.",
      [status.historyLimitBytes],
    ),
    gauge("mprpc_history_seconds", "A lower bound on how far back the history reaches.", [
      status.historyMs / 1000,
    ]),
    gauge(
      "mprpc_history_limit_seconds",
      "Age above which revisions are compacted; 0 if unlimited.",
      [status.maxHistoryMs / 1000],
    ),
    gauge("mprpc_sessions", "Number of client sessions.", [status.sessions]),
    gauge(
      "mprpc_sessions_limit",
      "Session count above which the least recently used session is evicted.",
      [replicated.maxSessions],
    ),
    gauge("mprpc_leases", "Number of leases held by clients.", [status.leases]),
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
  const watchers = nodes.reduce((sum, node) => sum + (node.status?.load?.watchers ?? 0), 0);
  return [
    { name: "Data", value: status.dataBytes, max: status.maxDataBytes, isBytes: true },
    { name: "History", value: status.historyBytes, isBytes: true },
    { name: "Keys", value: status.keys },
    { name: "Revision", value: status.revision },
    { name: "Sessions", value: status.sessions },
    { name: "Leases", value: status.leases },
    { name: "Watchers", value: watchers },
  ];
}
