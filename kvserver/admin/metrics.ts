import type { Metric, Registry } from "prom-client";
import { bucketLimitsMs, type Histogram } from "../../lib/measure.js";
import { replicated } from "../../proto/limits.js";
import type { Persister } from "../../raft/persister/persister.js";
import { votersOf } from "../../raft/core/members.js";
import type { Raft } from "../../raft/raft.js";
import { statusFromNumber, statusName } from "../../rpc/api/status.js";
import type { ProviderLoad, RpcProvider } from "../../rpc/rpcProvider.js";
import type { KvServer } from "../kvServer.js";
import type { ClusterView } from "./clusterView.js";

export interface MetricsConfig {
  readonly raft: Raft;
  readonly kvServer: KvServer;
  readonly persister: Persister;
  readonly provider: RpcProvider;
  readonly load: () => ProviderLoad;
  readonly view: ClusterView;
}

type Labels = Readonly<Record<string, string>>;
type Value = readonly [value: number, labels?: Labels];

interface Family {
  readonly type: "counter" | "gauge" | "histogram";
  readonly name: string;
  readonly help: string;
  readonly values: readonly {
    readonly value: number;
    readonly labels: Labels;
    readonly metricName?: string;
  }[];
}

/** Every fourth limit: each bucket in Prometheus is twice as wide as the one before it. */
const limitsShown = bucketLimitsMs.flatMap((ms, bucket) =>
  bucket % 4 === 0 ? [{ ms, bucket }] : [],
);

/**
 * Shows in the format of Prometheus what the node has counted. All values are looked up on request, so the library is
 * not loaded until the first request.
 */
export class Metrics {
  readonly #config: MetricsConfig;
  #registry: Promise<Registry> | null = null;
  #families = new Map<string, Family>();

  constructor(config: MetricsConfig) {
    this.#config = config;
  }

  async text(): Promise<string> {
    this.#families = new Map(this.#look().map((family) => [family.name, family]));
    this.#registry ??= this.#makeRegistry();
    return (await this.#registry).metrics();
  }

  async #makeRegistry(): Promise<Registry> {
    const { Registry, collectDefaultMetrics } = await import("prom-client");
    const registry = new Registry();
    for (const name of this.#families.keys()) {
      // The library only asks a metric for its name and its present state.
      const metric = { name, get: () => this.#families.get(name) };
      registry.registerMetric(metric as unknown as Metric);
    }
    collectDefaultMetrics({ register: registry });
    return registry;
  }

  #look(): Family[] {
    return [...this.#ofRequests(), ...this.#ofRaft(), ...this.#ofStore(), ...this.#ofCluster()];
  }

  #ofRequests(): Family[] {
    const { raft, provider, load, kvServer, persister } = this.#config;
    const { putTimes } = raft;
    const { methods, receivedBytes, sentBytes } = load();
    const requests = methods.flatMap(({ method, ended }) =>
      Array.from(ended, (count, status): Value => {
        const labels = {
          method: `${method.serviceName}.${method.name}`,
          status: statusName(statusFromNumber(status)),
        };
        return [count, labels];
      }).filter(([count]) => count > 0),
    );
    return [
      histogram(
        "mprpc_put_seconds",
        "From the arrival of a write until it is applied: samples, at the leader.",
        [[putTimes.total, {}]],
      ),
      histogram("mprpc_put_stage_seconds", "Where writes spend that time.", [
        [putTimes.queue, { stage: "queue" }],
        [putTimes.disk, { stage: "disk" }],
        [putTimes.network, { stage: "network" }],
        [putTimes.apply, { stage: "apply" }],
      ]),
      histogram("mprpc_log_sync_seconds", "Writes of the log, each with its sync.", [
        [persister.syncTimes, {}],
      ]),
      counter("mprpc_requests_total", "Requests that have ended.", ...requests),
      counter("mprpc_received_bytes_total", "Bytes from clients and other nodes.", [receivedBytes]),
      counter("mprpc_sent_bytes_total", "Bytes to clients and other nodes.", [sentBytes]),
      counter("mprpc_watch_events_total", "Events for watchers.", [kvServer.watches.eventCount]),
      gauge("mprpc_watchers", "Watches at this node.", [kvServer.watches.watchers.length]),
      gauge("mprpc_watchers_stalled", "Watches whose clients have stopped reading events.", [
        kvServer.watches.stalledWatchers.length,
      ]),
      gauge("mprpc_connections", "Connections of clients.", [provider.clients]),
      gauge("mprpc_connections_limit", "At most so many.", [provider.maxConnections]),
    ];
  }

  #ofRaft(): Family[] {
    const { raft, kvServer } = this.#config;
    const { role, term, commitIndex, lastLogIndex, followers } = raft.status();
    const behind = followers.map(({ id, matchIndex }): Value => [
      lastLogIndex - matchIndex,
      { member: String(id) },
    ]);
    return [
      gauge("mprpc_is_leader", "1 if this node leads.", [Number(role === "leader")]),
      gauge("mprpc_has_leader", "1 if this node knows a leader.", [Number(raft.leaderHint > 0)]),
      gauge("mprpc_term", "Rises with each election.", [term]),
      gauge("mprpc_commit_index", "The last committed entry of the log.", [commitIndex]),
      gauge("mprpc_applied_index", "The last applied entry of the log.", [kvServer.lastApplied]),
      gauge(
        "mprpc_member_lag_entries",
        "Entries that a member lacks; only at the leader.",
        ...behind,
      ),
    ];
  }

  #ofStore(): Family[] {
    const { kvServer, persister } = this.#config;
    const { machine, dataLimit } = kvServer;
    const { CertificateExpiresAtMs, CaExpiresAtMs } = kvServer.status;
    const ends = [
      [CertificateExpiresAtMs, "own"],
      [CaExpiresAtMs, "authority"],
    ] as const;
    const { freeBytes, isLow } = persister.space;
    return [
      gauge("mprpc_keys", "Keys in the store.", [machine.keyCount]),
      gauge("mprpc_data_bytes", "Memory that the data takes.", [machine.dataBytes]),
      gauge("mprpc_data_limit_bytes", "With more, writes are refused.", [dataLimit.maxBytes]),
      gauge("mprpc_history_bytes", "Old versions of keys.", [machine.data.historyBytes]),
      gauge("mprpc_history_limit_bytes", "With more, the oldest are forgotten.", [
        replicated.maxHistoryBytes,
      ]),
      gauge("mprpc_sessions", "Sessions of clients.", [machine.sessionCount]),
      gauge("mprpc_sessions_limit", "With more, the idlest is dropped.", [replicated.maxSessions]),
      gauge("mprpc_leases", "Leases that clients hold.", [machine.leases.sharedCount]),
      gauge("mprpc_log_bytes", "Bytes of the log on the disk.", [persister.logBytes]),
      gauge(
        "mprpc_disk_free_bytes",
        "Free space for the data directory; absent if unknown.",
        ...(Number.isFinite(freeBytes) ? [[freeBytes] as const] : []),
      ),
      gauge("mprpc_disk_is_low", "1 if the node refuses writes for lack of space.", [
        Number(isLow),
      ]),
      gauge(
        "mprpc_certificate_expiry_timestamp_seconds",
        "When a certificate ends, since 1970.",
        ...ends.flatMap(([ms, certificate]): Value[] => (ms ? [[ms / 1000, { certificate }]] : [])),
      ),
    ];
  }

  /** What the page, `mprpc doctor` and the alerts have in common. */
  #ofCluster(): Family[] {
    const { findings, mayFail } = this.#config.view.verdict(true);
    return [
      gauge("mprpc_voters", "Members that vote.", [votersOf(this.#config.raft.members).length]),
      gauge("mprpc_fault_tolerance", "How many more voters may fail before the cluster stops.", [
        mayFail,
      ]),
      gauge(
        "mprpc_finding",
        "1 for each thing that is wrong: see docs/guides/operating.md.",
        ...findings.map(({ id, severity, node }): Value => {
          const member = node === undefined ? "" : String(node);
          return [1, { finding: id, severity, member }];
        }),
      ),
    ];
  }
}

function gauge(name: string, help: string, ...values: Value[]): Family {
  return {
    type: "gauge",
    name,
    help,
    values: values.map(([value, labels = {}]) => ({ value, labels })),
  };
}

function counter(name: string, help: string, ...values: Value[]): Family {
  return { ...gauge(name, help, ...values), type: "counter" };
}

function histogram(
  name: string,
  help: string,
  all: readonly (readonly [times: Histogram, labels: Labels])[],
): Family {
  const values = all.flatMap(([{ buckets, sumMs, count }, labels]) => {
    let sum = 0;
    let next = 0;
    const ofBuckets = limitsShown.map(({ ms, bucket }) => {
      while (next <= bucket) sum += buckets[next++]!;
      const le = String(ms / 1000);
      return { metricName: `${name}_bucket`, value: sum, labels: { ...labels, le } };
    });
    return [
      ...ofBuckets,
      { metricName: `${name}_bucket`, value: count, labels: { ...labels, le: "+Inf" } },
      { metricName: `${name}_sum`, value: sumMs / 1000, labels },
      { metricName: `${name}_count`, value: count, labels },
    ];
  });
  return { type: "histogram", name, help, values };
}
