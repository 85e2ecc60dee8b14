import type { KvOptions } from "../../../kvserver/options.js";
import { nativeVersion } from "../../../raft/core/index.js";
import { raftDefaults, type RaftOptions } from "../../../raft/options.js";
import type { Prng } from "../../support/prng.js";
import { drawFaults } from "../faults.js";
import { sameMembers } from "../memberChanges.js";
import type { NetworkTuning } from "../network.js";
import { tightBoundPpm } from "../nodeClock.js";
import type { ClusterTuning, MemberTuning } from "../nodeKind.js";
import type { LinkTuning } from "../sockets/simTcp.js";

/** Highest cluster version that any simulated binary supports. */
export const latestVersion = 3;

const KiB = 1024;
const MiB = 1024 * KiB;

export const faultKinds = [
  "crash",
  "crash all",
  "crash leader",
  "crash in a write",
  "wipe",
  "wipe leader",
  "pause",
  "pause leader",
  "isolate",
  "isolate leader",
  "split",
  "one-way",
  "cut links",
  "storm",
  "stall disk",
  "slow disk",
  "fill disk",
  "low disk",
  "break disk",
  "clock leap",
  "clock drift",
  "transfer",
];

export interface DiskTuning {
  readonly minSyncMs: number;
  readonly maxSyncMs: number;
  /** Probability that a batch is fsynced inline, as the real policy does on a fast disk. */
  readonly waitChance: number;
  /** Probability that a write or fsync fails. */
  readonly failureChance: number;
  /** Probability that an unsynced sector or directory entry survives a crash. */
  readonly keepChance: number;
}

export interface ClientTuning {
  readonly clients: number;
  /** Number of clients that also use the etcd API: see `EtcdWork`. Ignored with `commandCodec=boost`. */
  readonly etcdClients: number;
  /** Number of clients that also use protocol v1: see `V1Client`. */
  readonly v1Clients: number;
  /** Number of clients whose Clerk belongs to a member, as in an application: see `FallbackChannel`. */
  readonly memberClerks: number;
  readonly maxThinkMs: number;
  readonly keys: number;
  readonly readChance: number;
  readonly appendChance: number;
  readonly maxValueBytes: number;
  /** Probability that an operation uses a value of up to the maximum size. Requires `links`. */
  readonly largeChance: number;
  /** Probability that an operation comes from `StoreWork`. */
  readonly storeChance: number;
  /** Whether the clients also compete for a lock. */
  readonly locks: boolean;
  /** Whether the clients also append to a feed, and follow it. Ignored with `commandCodec=boost`. */
  readonly feeds: boolean;
  readonly timeoutMs: number;
}

/**
 * A phase with load but without faults: the leader must not change, and every operation must
 * succeed. One follower may be down at the beginning, and must catch up under load.
 */
export interface SteadyTuning {
  readonly ms: number;
  /** Downtime of the follower; 0 keeps all followers up. */
  readonly followerDownMs: number;
}

/** Parameters of one run. They are randomized per run, because some fault combinations mask bugs. */
export interface ServerTuning extends ClusterTuning {
  /** Number of nodes that start with an old binary and are upgraded during the run. */
  readonly oldVersionNodes: number;
  /** The highest cluster version that the old binary supports. With 2, a `RollingUpgrade` also rolls nodes back. */
  readonly oldVersion: number;
  readonly raft: Partial<RaftOptions>;
  readonly kv: Partial<KvOptions>;
  readonly segmentBytes: number;
  /** Whether new nodes start as with `--new-cluster`. A node that lost its disk always joins. */
  readonly newNodesVote: boolean;
  /**
   * Links over which nodes and Clerks run the real RPC layer. If null, `SimChannel` is used instead, which is faster
   * and supports message loss, reordering and membership changes.
   */
  readonly links: LinkTuning | null;
  readonly disk: DiskTuning;
  /** Maximum clock drift of a node, as a fraction of real time. */
  readonly maxClockDrift: number;
  /** Maximum delay before a node handles an event. */
  readonly maxTickMs: number;
  /** Probability that a minority of the servers stays down for a while after the faults stop. */
  readonly minorityLostChance: number;
  /** Enables users with changing permissions (see `AccessWork`). Incompatible with `links`. */
  readonly users: boolean;
  /** A final fault-free phase, or null. */
  readonly steady: SteadyTuning | null;
  readonly client: ClientTuning;
  /** Whether a stale read fails the run immediately (default). If false, only the linearizability check detects it. */
  readonly checksReads?: boolean;
  /** Output directory for the visualization of a non-linearizable history. */
  readonly drawTo?: string;
}

/** Clients that only get, put and append small values. */
export const plainClients: ClientTuning = {
  clients: 3,
  etcdClients: 0,
  v1Clients: 0,
  memberClerks: 0,
  maxThinkMs: 200,
  keys: 3,
  readChance: 0.5,
  appendChance: 0.5,
  maxValueBytes: 8,
  largeChance: 0,
  storeChance: 0,
  locks: false,
  feeds: false,
  timeoutMs: 3_000,
};

/** Whether some nodes start with a binary that keeps the cluster in C++-compatible mode until they are upgraded. */
export function hasVersion1Nodes({ oldVersionNodes, oldVersion }: ServerTuning): boolean {
  return oldVersionNodes > 0 && oldVersion < nativeVersion;
}

export const healthyDisk: DiskTuning = {
  minSyncMs: 0.1,
  maxSyncMs: 1,
  waitChance: 0.5,
  failureChance: 0,
  keepChance: 1,
};

/** Fraction of runs that use `links`. */
const linkedChance = 0.25;
/** Fraction of the remaining runs that have membership changes. */
const membersChance = 0.5;
const feedsChance = 0.6;
/** Fraction of runs in which all nodes start with the previous release. */
const previousReleaseChance = 0.4;

export function drawTuning(prng: Prng): ServerTuning {
  const tuning = drawCluster(prng);
  const client = {
    ...tuning.client,
    etcdClients: prng.int(0, 2),
    v1Clients: prng.int(0, 2),
    memberClerks: prng.pick([0, 0, 2]),
    feeds: prng.chance(feedsChance),
  };
  if (!prng.chance(previousReleaseChance)) return { ...tuning, client };
  return { ...tuning, client, oldVersion: nativeVersion, oldVersionNodes: tuning.nodes };
}

function drawCluster(prng: Prng): ServerTuning {
  const tuning = drawRough(prng);
  if (prng.chance(linkedChance)) return { ...tuning, ...drawLinked(prng, tuning) };
  const retention = prng.pick<Partial<KvOptions>>([
    { defaultHistoryBytes: 1_000 },
    { defaultHistoryBytes: 4_000, defaultHistoryMs: 200, extendedHistoryMs: 200 },
    {},
  ]);
  const users = prng.chance(0.5);
  // Membership changes are not supported in C++-compatible mode.
  const areFixed = tuning.kv.commandCodec === "boost" || !prng.chance(membersChance);
  return {
    ...tuning,
    kv: { ...tuning.kv, ...retention },
    users,
    members: areFixed ? sameMembers : drawMembers(prng),
  };
}

function drawMembers(prng: Prng): MemberTuning {
  return {
    maxIntervalMs: prng.pick([1_000, 300]),
    maxVoters: prng.pick([3, 5, 7]),
    maxIds: 12,
  };
}

/**
 * Draws the tuning for a run with the real RPC layer, rate-limited links and large values. Most options keep their
 * defaults, because other values can make the cluster unavailable.
 */
function drawLinked(prng: Prng, tuning: ServerTuning): Partial<ServerTuning> {
  const { readMode, maxLeaseClockDriftPpm } = { ...raftDefaults, ...tuning.raft };
  const minMbits = prng.pick([10, 50, 1_000]);
  return {
    nodes: prng.pick([3, 3, 5]),
    runMs: prng.pick([0, 5_000]),
    raft: {
      readMode,
      maxLeaseClockDriftPpm,
      snapshotChunkBytes: prng.pick([16 * KiB, 256 * KiB]),
    },
    kv: {
      snapshotLogBytes: prng.pick([50_000, 1_000_000, 16 * MiB]),
      trailingEntries: prng.pick([0, 100, 10_000]),
    },
    segmentBytes: prng.pick([64 * KiB, MiB]),
    maxTickMs: prng.pick([0, 0.2]),
    minorityLostChance: 0,
    links: {
      minMbits,
      maxMbits: prng.pick([minMbits, 10_000]),
      latencyMs: prng.pick([0.1, 2, 25]),
      maxSocketBytes: prng.pick([256 * KiB, 4 * MiB]),
    },
    steady: { ms: 10_000, followerDownMs: prng.pick([0, 1_000, 4_000]) },
    client: {
      ...tuning.client,
      clients: prng.int(1, 4),
      maxThinkMs: prng.pick([20, 100]),
      largeChance: prng.pick([0, 0.02, 0.1]),
      timeoutMs: 30_000,
    },
  };
}

function drawRough(prng: Prng): ServerTuning {
  const maxClockDrift = prng.pick([0, 0.01, 0.1]);
  const readMode = prng.pick<RaftOptions["readMode"]>(["readIndex", "readIndex", "lease"]);
  return {
    nodes: prng.pick([1, 3, 3, 3, 5, 5, 5, 7]),
    oldVersionNodes: prng.pick([0, 0, 1, 3]),
    oldVersion: 1,
    runMs: 10_000,
    raft: { ...drawRaft(prng), readMode, maxLeaseClockDriftPpm: tightBoundPpm(maxClockDrift) },
    kv: {
      snapshotLogBytes: prng.pick([-1, 1_000, 5_000, 50_000]),
      trailingEntries: prng.pick([0, 5, 100]),
      commandCodec: prng.pick(["compact", "compact", "boost"]),
    },
    segmentBytes: prng.pick([4_096, 16_384, 65_536]),
    network: drawNetwork(prng),
    disk: drawDisk(prng),
    maxClockDrift,
    maxTickMs: prng.pick([0, 0.2, 3]),
    faults: {
      maxIntervalMs: prng.pick([300, 1_000, 3_000]),
      maxDurationMs: prng.pick([100, 500, 2_000]),
      minStableMs: prng.pick([0, 0, 500]),
      kinds: drawFaults(prng, faultKinds, 0.4, readMode),
    },
    minorityLostChance: prng.pick([0, 0.5]),
    client: drawClient(prng),
    newNodesVote: prng.chance(0.5),
    links: null,
    users: false,
    members: sameMembers,
    steady: null,
  };
}

function drawRaft(prng: Prng): Partial<RaftOptions> {
  const heartbeatMs = prng.pick([25, 25, 50, 100]);
  const minElectionTimeoutMs = heartbeatMs * prng.pick([4, 12]);
  return {
    heartbeatMs,
    minElectionTimeoutMs,
    maxElectionTimeoutMs: minElectionTimeoutMs * prng.pick([1.5, 2]),
    maxAppendEntries: prng.pick([1, 3, 1024]),
    maxAppendBytes: prng.pick([1, 500, 262_144]),
    maxInflightAppends: prng.pick([2, 8, 64]),
    maxInflightBytes: prng.pick([1_000, 4_194_304]),
    maxUncommittedBytes: prng.pick([1_000, 100_000, 67_108_864]),
    peerCallTimeoutMs: prng.pick([100, 300, 1_000]),
    snapshotChunkBytes: prng.pick([300, 2_000, 262_144]),
    snapshotChunkTimeoutMs: prng.pick([300, 2_000]),
    snapshotInstallTimeoutMs: prng.pick([1_000, 5_000]),
    snapshotReceiveTimeoutMs: prng.pick([1_000, 5_000]),
    maxTailBytes: prng.pick([0, 500, raftDefaults.maxTailBytes]),
    maxApplyEntries: prng.pick([1, 10, 8_192]),
  };
}

function drawNetwork(prng: Prng): NetworkTuning {
  return {
    minDelayMs: prng.pick([0, 0.5, 2]),
    maxDelayMs: prng.pick([2, 5, 20]),
    lossChance: prng.pick([0, 0, 0.01, 0.1]),
    duplicateChance: prng.pick([0, 0, 0.05, 0.3]),
    slowChance: prng.pick([0, 0.01, 0.1]),
    maxSlowMs: prng.pick([50, 300, 1_500]),
    inOrder: prng.chance(0.5),
  };
}

function drawDisk(prng: Prng): DiskTuning {
  return {
    minSyncMs: prng.pick([0.05, 0.5]),
    maxSyncMs: prng.pick([1, 5, 30]),
    waitChance: prng.pick([0, 0.5, 1]),
    failureChance: prng.pick([0, 0, 0, 0.0005, 0.003]),
    keepChance: prng.pick([0, 0.5, 0.9, 1]),
  };
}

function drawClient(prng: Prng): ClientTuning {
  return {
    clients: prng.int(1, 6),
    maxThinkMs: prng.pick([10, 100, 500]),
    keys: prng.pick([1, 3, 10]),
    readChance: prng.pick([0.2, 0.5]),
    appendChance: prng.pick([0.2, 0.8]),
    maxValueBytes: prng.pick([8, 8, 200]),
    largeChance: 0,
    storeChance: prng.pick([0, 0.3, 0.9]),
    locks: prng.chance(0.5),
    feeds: false,
    timeoutMs: prng.pick([500, 3_000]),
    etcdClients: 0,
    v1Clients: 0,
    memberClerks: 0,
  };
}
