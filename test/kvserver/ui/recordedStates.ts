/** Fixtures for typical incidents, as reported by the admin server of node 0. */

import type {
  Finding,
  Forecast,
  Latency,
  NodeView,
  Overview,
  Point,
  StageName,
  TimelineEvent,
} from "../../../cluster/admin/apiTypes.js";

const minuteMs = 60_000;
const dayMs = 24 * 60 * minuteMs;
const gib = 1024 ** 3;

/** Describes how a state differs from a healthy three-node cluster. */
interface Incident {
  overview?: Partial<Overview>;
  /** Per-node overrides, keyed by node ID. */
  nodes?: Readonly<Record<number, Partial<NodeView>>>;
  size?: number;
  /** Latency multiplier for each stage of a put, from `sinceMs` on. */
  slower?: Partial<Record<StageName, number>>;
  /** Write rate multiplier, from `sinceMs` on. */
  busier?: number;
  sinceMs?: number;
  events?: readonly TimelineEvent[];
  forecasts?: readonly Forecast[];
}

export interface RecordedState {
  overview: Overview;
  points: Point[];
  events: TimelineEvent[];
  forecasts: Forecast[];
}

const gone = {
  reachable: false,
  syncP99Ms: null,
  memoryBytes: null,
  diskFreeBytes: null,
  startedMs: null,
};

const incidents: Readonly<Record<string, (nowMs: number) => Incident>> = {
  healthy: () => ({}),
  fullDisk: (nowMs) => ({
    overview: trouble("critical", "The disk of node 0 is full. Tolerates 1 node failure.", 1, [
      {
        id: "disk-full",
        severity: "critical",
        node: 0,
        what: "The disk of node 0 is full",
        why: "only 12.1 MiB free, which is below diskReserveBytes. The cluster rejects writes until space is freed",
        remedy:
          "Free up space on the volume containing /var/lib/mprpc/node0, or expand it. No restart is required",
      },
    ]),
    nodes: { 0: { diskFreeBytes: 12.1 * 1024 ** 2 } },
    busier: 0,
    sinceMs: nowMs - 4 * minuteMs,
    events: [{ atMs: nowMs - 4 * minuteMs, kind: "finding", text: "The disk of node 0 is full" }],
  }),
  slowDisk: () => ({
    overview: trouble(
      "warning",
      "The cluster is available, but the disk of node 0 is slow. Tolerates 1 node failure.",
      1,
      [
        {
          id: "disk-slow",
          severity: "warning",
          node: 0,
          what: "The disk of node 0 is slow",
          why: "its median fsync latency is 310.0 ms, compared with 0.9 ms on other nodes. Write latency is unaffected as long as the other nodes form a quorum",
          remedy:
            "On node 0, check for write-heavy processes (iostat -x 1, iotop) and disk errors (dmesg, smartctl)",
        },
      ],
    ),
    nodes: { 0: { syncP99Ms: 480 } },
  }),
  expiredCertificate: (nowMs) => ({
    overview: trouble(
      "critical",
      "The cluster is available, but the certificate of node 2 has expired. Another node failure will cause an outage.",
      0,
      [
        {
          id: "certificate-expired",
          severity: "critical",
          node: 2,
          what: "The certificate of node 2 has expired",
          why: "with an expired certificate, neither clients nor the other nodes can connect to the node",
          remedy:
            'Run "npx mprpc-raft cert node DIR -f NODES -i 2", where DIR contains ca.key and NODES is the config file. Copy DIR/node2 to that node. No restart is required',
        },
      ],
    ),
    nodes: { 2: { ...gone, lagEntries: 120_442 } },
    events: [
      {
        atMs: nowMs - 42 * minuteMs,
        kind: "finding",
        text: "The certificate of node 2 has expired",
      },
    ],
    forecasts: [
      {
        what: "The certificate of node 2 has expired",
        atMs: nowMs,
        why: "with an expired certificate, neither clients nor the other nodes can connect to the node",
        remedy: "Renew it",
      },
      {
        what: "The certificate of node 0 expires",
        atMs: nowMs + 3 * dayMs,
        why: "node certificates are valid for one year, CA certificates for ten",
        remedy:
          'Run "npx mprpc-raft cert node DIR -f NODES -i 0", where DIR contains ca.key and NODES is the config file. Copy DIR/node0 to that node. No restart is required',
      },
    ],
  }),
  flood: (nowMs) => ({
    overview: trouble(
      "warning",
      "The cluster is available, but the user import is flooding the cluster. Tolerates 1 node failure.",
      1,
      [
        {
          id: "client-flood",
          severity: "warning",
          node: 0,
          what: "The user import is flooding the cluster",
          why: "it sends 48,200 requests and 11.8 MiB per second, 97% of all requests, and node 0 is at 99% event-loop utilization. This delays other clients",
          remedy: 'Stop the client. To find its process, run "ss -tnp sport = :52144" on 10.0.7.31',
        },
      ],
    ),
    slower: { queue: 900, apply: 12 },
    busier: 38,
    sinceMs: nowMs - 3 * minuteMs,
  }),
  twoOfFiveGone: (nowMs) => ({
    size: 5,
    overview: trouble(
      "warning",
      "The cluster is available, but nodes 3 and 4 are not responding. Another node failure will cause an outage.",
      0,
      [3, 4].map((node) => ({
        id: "node-down",
        severity: "warning",
        node,
        what: `Node ${node} is not responding`,
        why: "the request timed out",
        remedy: "If the process has exited, check its last log line, then restart it",
      })),
    ),
    nodes: { 3: { ...gone, lagEntries: 90_113 }, 4: { ...gone, lagEntries: 20_480 } },
    events: [
      { atMs: nowMs - 2 * minuteMs, kind: "election", text: "Node 0 became the leader in term 8" },
      { atMs: nowMs - 9 * minuteMs, kind: "finding", text: "Node 3 is not responding" },
      {
        atMs: nowMs - 12 * minuteMs,
        kind: "finding",
        text: "Resolved: Node 1 is overloaded",
        history: { count: 7, firstMs: nowMs - 50 * minuteMs },
      },
    ],
  }),
  stuckStateMachine: () => ({
    overview: {
      clusterName: "",
      stateMachine: "counter",
      usage: [{ name: "Last snapshot", value: 5000, isBytes: true }],
      ...trouble("critical", "The state machine of node 1 is stuck. Tolerates 1 node failure.", 1, [
        {
          id: "apply-stuck",
          severity: "critical",
          node: 1,
          what: "The state machine of node 1 is stuck",
          why: "4,711 committed entries are not applied after at least 35 s",
          remedy: "Check whether the application blocks its event loop",
        },
      ]),
    },
    nodes: { 1: { unappliedEntries: 4711 } },
  }),
  connecting: () => ({
    overview: {
      staleCause: "connecting",
      leader: null,
      ...trouble("notice", "Connecting…", 0, []),
    },
    nodes: { 0: { ...gone, role: "follower" }, 1: gone, 2: gone },
  }),
  removed: () => ({
    overview: {
      staleCause: "removed",
      leader: null,
      ...trouble("warning", "Node 0 was removed from the cluster, according to its peers.", 0, []),
    },
    nodes: { 0: { ...gone, role: "leaving" }, 1: gone, 2: gone },
  }),
  noLeader: () => ({
    size: 5,
    overview: {
      staleCause: "noLeader",
      leader: null,
      ...trouble(
        "critical",
        "The cluster has no leader and is unavailable: reads and writes fail.",
        0,
        [
          {
            id: "no-leader",
            severity: "critical",
            what: "The cluster has no leader and is unavailable: reads and writes fail",
            why: "only 2 of 5 voters can be reached, and a quorum is 3",
            remedy: "Start the nodes that are down",
          },
        ],
      ),
    },
    nodes: { 0: { role: "follower" }, 2: gone, 3: gone, 4: gone },
  }),
};

export const stateNames = Object.keys(incidents);

export function recordedState(name: string, nowMs = Date.now()): RecordedState {
  const incident = incidents[name]!(nowMs);
  const points = Array.from({ length: 180 }, (_, at) =>
    pointAt(nowMs - (179 - at) * 5000, incident),
  );
  const { put, stages, writesPerS, readsPerS } = points.at(-1)!;
  return {
    points,
    overview: {
      nowMs,
      node: 0,
      clusterId: "5f0c2a9e41d7b3686ab1c04e9d27f853",
      clusterName: "production",
      stateMachine: null,
      staleCause: null,
      leader: 0,
      term: 8,
      isEmbedded: false,
      isBrief: false,
      verdict: "ok",
      sentence: "Healthy. Tolerates 1 node failure.",
      faultTolerance: 1,
      findings: [],
      nodes: nodesOf(nowMs, incident),
      rates: { writesPerS, readsPerS },
      stages,
      put,
      usage: [
        { name: "Data", value: 3.1 * gib, max: 8 * gib, isBytes: true },
        { name: "History", value: 0.4 * gib, isBytes: true },
        { name: "Keys", value: 1_204_331 },
        { name: "Revision", value: 18_204_113 + Math.floor((nowMs / 1000) % 10_000) * 1300 },
        { name: "Sessions", value: 1309 },
        { name: "Leases", value: 212 },
        { name: "Watchers", value: 48 },
        { name: "Connections", value: 1355, max: 10_000 },
      ],
      ...incident.overview,
    },
    events: [
      ...(incident.events ?? []),
      { atMs: nowMs - 3 * 60 * minuteMs, kind: "backup", text: "Node 1 wrote a backup of 3.4 GiB" },
      { atMs: nowMs - 2 * dayMs, kind: "members", text: "Node 2 joined" },
      { atMs: nowMs - 12 * dayMs, kind: "start", text: "Node 0 started" },
    ],
    forecasts: [
      ...(incident.forecasts ?? []),
      {
        what: "Storage quota is reached",
        atMs: nowMs + 64 * dayMs,
        why: "3.1 GiB of 8 GiB used",
        remedy: "Delete keys, or raise maxDataBytes on all nodes",
      },
      ...[0, 1, 2].flatMap((node) =>
        [
          { what: `The certificate of node ${node} expires`, atMs: nowMs + 350 * dayMs },
          { what: `The CA certificate of node ${node} expires`, atMs: nowMs + 3640 * dayMs },
        ].map((forecast) => ({ ...forecast, why: "", remedy: "" })),
      ),
      { what: "The disk of node 0 is full", atMs: null, why: "181 GiB free", remedy: "" },
    ],
  };
}

function trouble(
  verdict: Overview["verdict"],
  sentence: string,
  faultTolerance: number,
  findings: Finding[],
): Partial<Overview> {
  return { verdict, sentence, faultTolerance, findings };
}

function nodesOf(nowMs: number, { size = 3, nodes = {} }: Incident): NodeView[] {
  const ids = Array.from({ length: size }, (_, id) => id);
  const isGone = (id: number): boolean => nodes[id]?.reachable === false;
  return ids.map((id) => ({
    id,
    addresses: [`10.0.0.${id + 11}:8000`],
    role: id === 0 ? "leader" : "follower",
    isSelf: id === 0,
    adminUrl: "http://127.0.0.1:30016/",
    reachable: true,
    links: ids
      .filter((to) => to !== id && !isGone(id))
      .map((to) => ({ to, problem: isGone(to) ? "the request timed out" : "" })),
    lagEntries: 0,
    unappliedEntries: 0,
    version: "0.2.0",
    startedMs: nowMs - (12 - id) * dayMs,
    syncP99Ms: 1.9 + id * 0.2,
    diskFreeBytes: (181 - id) * gib,
    memoryBytes: (4.4 + id / 10) * gib,
    ...nodes[id],
  }));
}

/** Deterministic in `atMs`, so that repeated requests return the same values. */
function pointAt(atMs: number, { slower = {}, busier = 1, sinceMs = Infinity }: Incident): Point {
  const slot = Math.floor(atMs / 5000);
  const noise = (at: number): number =>
    1 + 0.25 * Math.sin(slot * (0.7 + at)) + 0.15 * Math.sin(slot / 9);
  const isNow = atMs >= sinceMs;
  const stages = (["queue", "disk", "network", "apply"] as const).map((name, at) => {
    const factor = (isNow ? (slower[name] ?? 1) : 1) * noise(at);
    const [p50Ms, p99Ms] = {
      queue: [0.05, 0.3],
      disk: [0.6, 2.1],
      network: [0.5, 1.4],
      apply: [0.04, 0.2],
    }[name];
    return { name, p50Ms: p50Ms! * factor, p99Ms: p99Ms! * factor };
  });
  const sum = (of: (stage: Latency) => number): number =>
    stages.reduce((all, one) => all + of(one), 0);
  return {
    atMs,
    stages,
    put: { p50Ms: sum(({ p50Ms }) => p50Ms), p99Ms: sum(({ p99Ms }) => p99Ms) * 0.9 },
    writesPerS: 1300 * noise(1) * (isNow ? busier : 1),
    readsPerS: 8400 * noise(2),
  };
}
