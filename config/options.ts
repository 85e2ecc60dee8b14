/**
 * Every option, default and limit. A name is made of the subject, the unit, and Min or Max, in this
 * order: `minElectionTimeoutMs`, `maxCallsInFlight`.
 *
 * An option with a description is a setting. Operators set it in the node list, in the environment
 * or with `--set`; `readSettings` checks its range, and `mprpc server --help` prints the
 * description. To add a setting, add it here and read it where it is needed.
 *
 * Programs pass options to the classes that use them. `RpcProvider`, `MprpcChannel` and `Clerk`
 * check them; `Raft`, `KvServer` and `WalPersister` trust the program and check nothing.
 */

import { parseHost, parseSubnets } from "./nodeAddress.js";

const KiB = 1024;
const MiB = 1024 * KiB;
const minuteMs = 60_000;

/** An option whose values are checked. */
export interface Option<T> {
  readonly default: T;
  /** "a whole number from": stands before `range` in an error. */
  readonly kind: string;
  /** "1 to 100". */
  readonly range: string;
  readonly allows: (value: unknown) => boolean;
  /** The description; undefined for an option that operators can't set. */
  readonly about: string | undefined;
}

/** The options of one layer. One that only programs set may be just its default. */
export type Table = Readonly<Record<string, Option<unknown> | number>>;
export type OptionsOf<T extends Table> = {
  readonly [Name in keyof T]: T[Name] extends Option<infer Value> ? Value : number;
};

function whole(value: number, min: number, max: number, about?: string): Option<number> {
  return {
    default: value,
    kind: "a whole number from",
    range: `${min} to ${max}`,
    allows: (other) => Number.isInteger(other) && Number(other) >= min && Number(other) <= max,
    about,
  };
}

const bytes = (value: number, about?: string) => whole(value, 1, 0xffff_ffff, about);
const count = (value: number, about?: string) => whole(value, 1, 1_000_000, about);

/** The longest wait of Node's timers. A timer that is set for longer fires at once. */
export const maxTimerMs = 2 ** 31 - 1;

/** Milliseconds. */
function wait(value: number, about?: string, min = 1, max = maxTimerMs): Option<number> {
  return {
    default: value,
    kind: "a number from",
    range: `${min} to ${max}`,
    allows: (other) => typeof other === "number" && other >= min && other <= max,
    about,
  };
}

/** Milliseconds, or 0 for never. */
const waitOrNever = (value: number, about?: string) => wait(value, about, 0);

function choice<T extends string>(values: readonly [T, ...T[]], about: string): Option<T> {
  return {
    default: values[0],
    kind: "one of",
    range: values.join(", "),
    allows: (other) => values.some((value) => value === other),
    about,
  };
}

function yesOrNo(about: string): Option<boolean> {
  return {
    default: false,
    kind: "one of",
    range: "true, false",
    allows: (other) => typeof other === "boolean",
    about,
  };
}

/** Says what is wrong with a value that the option does not allow. */
export function rangeProblem(
  name: string,
  { kind, range }: Option<unknown>,
  value: unknown,
): string {
  return `${name} is ${String(value)}; it must be ${kind} ${range}`;
}

function defaultsOf<T extends Table>(table: T): OptionsOf<T> {
  const entries = Object.entries(table).map(([name, option]) => [
    name,
    typeof option === "number" ? option : option.default,
  ]);
  return Object.fromEntries(entries) as OptionsOf<T>;
}

/** The slowest network link that is supported; on a slower one, large messages may never arrive. */
export const slowestLinkBytesPerSecond = 128 * KiB;

/** The time that this many bytes may need on the network. It is added to deadlines. */
export function maxTransferMs(size: number): number {
  return (size / slowestLinkBytesPerSecond) * 1000;
}

/** The limits of the RPC layer, on both sides of a connection. */
export const rpcTable = {
  /** The size of one RpcHeader; a larger one ends the connection. */
  maxHeaderBytes: bytes(16 * KiB),
  /** The size of the arguments of one request. */
  maxRequestBytes: bytes(
    4 * MiB + 64 * KiB,
    "The largest request of a client. A key and its value must fit into it.",
  ),
  /**
   * The size of one request from an authenticated node of the cluster. The largest record of the log, which has 32
   * MiB, must fit into it.
   */
  maxPeerRequestBytes: bytes(32 * MiB + 64 * KiB),
  /** The size of one reply. */
  maxReplyBytes: bytes(17 * MiB),
  /** Connections of authenticated nodes do not count, and a new connection may still authenticate. */
  maxConnections: count(
    16_384,
    "Connections of clients. Further ones are closed. The limit of open files (ulimit -n) may allow fewer.",
  ),
  /** On one connection. At this limit a server stops reading, and a client queues its calls. */
  maxCallsInFlight: count(1024),
  /** Open streams are counted separately, with the same limit. */
  maxTotalCallsInFlight: count(
    65_536,
    "Requests of all clients together that are being answered. Further ones are refused.",
  ),
  /** Calls that wait in a client because `maxCallsInFlight` are in flight; further ones fail. */
  maxQueuedCalls: whole(65_536, 0, 1_000_000),
  /** Output of one connection that the kernel has not taken. With more, a server stops reading. */
  maxOutputBytes: bytes(16 * MiB),
  /** Streams on one connection; further ones fail. In a client, each stream is also a call in flight. */
  maxStreams: whole(512, 0, 1_000_000),
  /** Bytes of one stream that the server may send before the client has taken them. */
  streamWindowBytes: whole(64 * KiB, 1, 2 ** 31 - 1),
  /**
   * From the first byte of a request, or of a revision-2 reply, to its last. The time that the
   * bytes need on the slowest supported link is added.
   */
  frameTimeoutMs: wait(30_000),
  /** A peer that reads nothing for this long, although output waits for it, is disconnected. */
  slowReaderTimeoutMs: wait(30_000),
  /** For a client to connect, with the TLS handshake. */
  connectTimeoutMs: wait(2_000),
  /** For the TLS handshake of a client, in a server. */
  tlsHandshakeTimeoutMs: wait(5_000),
  /** Deadline of a call that has no deadline of its own. */
  callTimeoutMs: wait(30_000, undefined, 1, Infinity),
  /** Both sides of a revision-2 connection send pings. */
  keepaliveMs: waitOrNever(
    10_000,
    "A connection that has been silent for this long is tested with a ping. 0: never.",
  ),
  /** A peer that sends nothing for this long after a ping is disconnected. */
  keepaliveTimeoutMs: wait(5_000),
  /** A client closes a connection on which it has made no call for this long. */
  idleTimeoutMs: waitOrNever(30 * minuteMs),
  clientIdleTimeoutMs: waitOrNever(
    60 * minuteMs,
    "A client that has sent no request for this long is disconnected. 0: never.",
  ),
  v1IdleTimeoutMs: waitOrNever(
    0,
    "As clientIdleTimeoutMs, but for revision-1 clients, which notice it only at their next request. 0: never.",
  ),
  /** A client that closed its sending half gets the outstanding replies for this long. */
  halfClosedTimeoutMs: wait(30_000),
  /** A client that has connected and not sent its first request for this long is disconnected. */
  firstRequestTimeoutMs: waitOrNever(10_000),
  /** Bounds of the pause between two attempts to connect: see `backoffMs`. */
  minBackoffMs: wait(10),
  maxBackoffMs: wait(1_000),
};

export type RpcOptions = OptionsOf<typeof rpcTable>;
export const rpcDefaults: RpcOptions = defaultsOf(rpcTable);

/**
 * Returns the defaults with the given options in their place; `undefined` means the default.
 * @throws RangeError that names the option and its range.
 */
export function rpcOptionsOf(given: Partial<RpcOptions>): RpcOptions {
  const options: Record<keyof RpcOptions, number> = { ...rpcDefaults };
  for (const name of Object.keys(rpcTable) as (keyof RpcOptions)[]) {
    const value = given[name];
    if (value === undefined) continue;
    if (!rpcTable[name].allows(value))
      throw new RangeError(rangeProblem(name, rpcTable[name], value));
    options[name] = value;
  }
  const { minBackoffMs, maxBackoffMs } = options;
  if (minBackoffMs > maxBackoffMs)
    throw new RangeError(
      `minBackoffMs (${minBackoffMs}) is more than maxBackoffMs (${maxBackoffMs})`,
    );
  return options;
}

/** The times and limits of consensus. The times are the defaults of the C++ original. */
export const raftTable = {
  heartbeatMs: whole(25, 1, 60_000, "The time between two heartbeats of the leader."),
  /** Each election timeout is a random time between these two. */
  minElectionTimeoutMs: whole(
    300,
    2,
    600_000,
    "A follower that hears no leader for a random time starts an election. This is the shortest such time. It must be more than twice heartbeatMs.",
  ),
  maxElectionTimeoutMs: whole(
    500,
    3,
    600_000,
    "The longest time until a follower that hears no leader starts an election.",
  ),
  /** Entries of one AppendEntries, and their bytes. A single larger entry is sent alone. */
  maxAppendEntries: 1024,
  maxAppendBytes: 256 * KiB,
  /**
   * AppendEntries that one follower may have unanswered, and the bytes in them. The leader also
   * sends nothing new while that much waits for its own disk.
   */
  maxInflightAppends: 64,
  /** For a returning follower, the leader encodes this much in one turn. More delays heartbeats. */
  maxInflightBytes: 4 * MiB,
  /** Bytes that are proposed and not yet committed. Further proposals are refused. */
  maxUncommittedBytes: 64 * MiB,
  /**
   * - "readIndex": after the read has arrived, a majority confirms that this node leads. No clock
   *   matters.
   * - "lease": the answers of a majority to a heartbeat confirm the reads of the following
   *   `minElectionTimeoutMs / (1 + maxLeaseClockDriftPpm / 1e6)`. Reads are up to date only if
   *   all clocks keep to that drift, and none stands still while its process or machine goes on.
   */
  readMode: choice(
    ["readIndex", "lease"],
    "How the leader makes sure that a read is up to date: it asks a majority each time, or (lease) trusts the clocks of the nodes. All nodes must be set alike.",
  ),
  /**
   * By how much the rates of two nodes' clocks may differ, in millionths: twenty times what the
   * kernel's slewing (500 ppm) may do to two clocks.
   */
  maxLeaseClockDriftPpm: 20_000,
  /** Deadline of a request to a peer, plus the time for its bytes or for saving a vote. At least an election timeout. */
  peerCallTimeoutMs: 1_000,
  snapshotChunkBytes: 256 * KiB,
  /** Chunks that may be unanswered at one follower: 80 MB/s with a round trip of 50 ms. */
  snapshotWindowBytes: 4 * MiB,
  /** Deadline of a snapshot chunk that is not the last, beside the time that its bytes may need. */
  snapshotChunkTimeoutMs: 10_000,
  /** Deadline of the last chunk: the follower syncs the whole snapshot and resets its log. */
  snapshotInstallTimeoutMs: 120_000,
  /** A partly received snapshot is deleted when its leader has been silent for this long. */
  snapshotReceiveTimeoutMs: 60_000,
  /**
   * An earlier request would crash the C++ node. Node i of n gets none for `cppStartMs` plus n - i
   * times `cppStartMsPerNode`, or until it sends a request itself.
   */
  cppStartMs: whole(
    6_150,
    1,
    3_600_000,
    "With commandCodec=boost: a C++ node gets no Raft request for this long after it has opened its port.",
  ),
  cppStartMsPerNode: whole(
    1_000,
    0,
    600_000,
    "Added to cppStartMs for each node from this one to the end of the list.",
  ),
  /** Committed entries, and their bytes, that may wait for the state machine. */
  maxApplyEntries: 8192,
  maxApplyBytes: 16 * MiB,
};

export type RaftOptions = OptionsOf<typeof raftTable>;
export const raftDefaults: RaftOptions = defaultsOf(raftTable);

/** The data directory. */
export const storageTable = {
  segmentBytes: whole(
    16 * MiB,
    64 * KiB,
    1024 * MiB,
    "The size of a file of the log. The next file is made while one is filled.",
  ),
  /** The size of one log record; a larger one found on disk is damage. */
  maxRecordBytes: 32 * MiB,
  /** Writes are accepted again when a quarter more than this is free. */
  diskReserveBytes: whole(
    64 * MiB,
    0,
    1024 * 1024 * MiB,
    "With less free space on the disk a node refuses writes and hands leadership over. At least twice segmentBytes; 0: never.",
  ),
};

export type StorageOptions = OptionsOf<typeof storageTable>;
export const storageDefaults: StorageOptions = defaultsOf(storageTable);

/** How the data directory is written. None of it shows on disk. */
export const storageTuningDefaults = {
  /**
   * A batch takes no more entries once it holds this much, so that a flood of large entries is
   * synced regularly, which shows that the disk works.
   */
  maxBatchBytes: 2 * MiB,
  /** Larger buffers are freed after their batch. This fits a full batch with a large last entry. */
  bufferBytesKept: 2.5 * MiB,
  /** A segment is filled with zeros in advance while the average batch is no larger than this. */
  maxFilledBatchBytes: 256 * KiB,
  /** A larger batch is written by a thread, and not by the event loop. */
  maxWriteInlineBytes: 1 * MiB,
  /**
   * The event loop itself waits for a sync while the average batch is no larger and the average
   * sync no slower than this; otherwise a thread does.
   */
  maxSyncInlineEntries: 8,
  maxSyncInlineBytes: 64 * KiB,
  maxSyncInlineMs: 2,
  /** After this many batches the event loop tries again to wait for a sync itself. */
  syncRetryBatches: 500,
  /**
   * The shortest time between two notes in the log of how far it is synced. Damage after the last
   * note can't be told from a torn write.
   */
  syncMarkMs: 100,
  /** The time between two looks at the free space, which is also checked before each new file. */
  spaceCheckMs: 1_000,
  /**
   * Bytes of a snapshot that are gathered for one write. They double, up to the maximum, after each
   * write that took longer than `maxSnapshotWriteMs`.
   */
  snapshotBufferBytes: 64 * KiB,
  maxSnapshotBufferBytes: 1 * MiB,
  maxSnapshotWriteMs: 4,
  /** Bytes of a snapshot between two syncs. */
  snapshotSyncBytes: 2 * MiB,
};

export type StorageTuning = Readonly<typeof storageTuningDefaults>;

/** The key-value service. */
export const kvTable = {
  /** -1 means never, as it does for the C++ original's `maxRaftState`. */
  snapshotLogBytes: {
    ...whole(
      16 * MiB,
      1,
      1024 * 1024 * MiB,
      "A snapshot is taken when the log has grown by this much, and by half the size of the data. The log is also in memory, and read at a restart. -1: never.",
    ),
    range: `1 to ${1024 * 1024 * MiB}, or -1`,
    allows: (value) => value === -1 || (Number.isInteger(value) && Number(value) >= 1),
  } as Option<number>,
  /**
   * When entries have 32 KiB and more on average, a snapshot also waits until the log has
   * twice the bytes of the state, or this many.
   */
  maxSnapshotLogBytes: 256 * MiB,
  trailingEntries: whole(
    10_000,
    0,
    100_000_000,
    "Log entries that are kept before a snapshot. A follower that lacks no more than these needs no snapshot.",
  ),
  maxDataBytes: whole(
    0,
    0,
    1024 * 1024 * MiB,
    "With more data, the cluster takes only writes that add nothing. Each key counts with 128 bytes more than its key and value. The smallest limit of all nodes applies. 0: half of the machine's memory.",
  ),
  /** A revision-1 client that waits for its put for this long is told ErrWrongLeader. */
  consensusTimeoutMs: 500,
  maxV1ReplyBytes: whole(
    1024,
    64,
    64 * MiB,
    "The largest reply to a revision-1 client. The C++ client can read no more than 1024 bytes.",
  ),
  maxKeyBytes: 64 * KiB,
  /** How often the leader has all nodes compare a part of their data, until all of it is known to be equal. */
  stateCheckMs: 1_000,
  /** The encoding of new log entries; both encodings are read. */
  commandCodec: choice(["compact", "boost"], "boost: C++ nodes may take part in the cluster."),
  /** Empty: none. */
  v1User: {
    default: "",
    kind: "a name of",
    range: "1 to 256 characters",
    allows: (value) => typeof value === "string" && value.length >= 1 && value.length <= 256,
    about:
      "Clients of the C++ original can't log in. Once there are users, they have the rights of this one, and none without this setting.",
  } as Option<string>,
};

export type KvOptions = OptionsOf<typeof kvTable>;
export const kvDefaults: KvOptions = defaultsOf(kvTable);

/** A host at which a node listens. */
function localHost(about: string): Option<string> {
  return {
    default: "127.0.0.1",
    kind: "an address or host name of",
    range: "1 to 253 characters",
    allows: (value) => typeof value === "string" && parseHost(value) !== null,
    about,
  };
}

/** The port of a node. */
export const nodeTable = {
  insecure: yesOrNo(
    "true: the node also accepts connections that are not encrypted, and may listen beyond this machine without certificates.",
  ),
  cppSourceAddresses: {
    default: "",
    kind: "a comma-separated list of",
    range: "IP addresses or CIDR subnets",
    allows: (value) => typeof value === "string" && parseSubnets(value) !== null,
    about:
      "With commandCodec=boost: additional addresses from which C++ nodes may send Raft requests, for NAT or machines with several interfaces. Anybody who can send from them can overwrite all data.",
  } as Option<string>,
  adminPort: whole(
    -1,
    -1,
    65_535,
    "The port of the admin page, for browsers and Prometheus. -1: the node's port + 1000. 0: none.",
  ),
  adminHost: localHost(
    "The address of the admin page. Beyond this machine it needs the node's certificate, or insecure=true.",
  ),
  etcdPort: whole(
    0,
    -1,
    65_535,
    "The port for clients of etcd, which has 2379. -1: the node's port + 2000. 0: none.",
  ),
  etcdHost: localHost(
    "The address of that port. Beyond this machine it needs the node's certificate, or insecure=true.",
  ),
  backupDir: {
    default: "",
    kind: "a folder with a name of",
    range: "1 to 4096 characters",
    allows: (value) => typeof value === "string" && value.length >= 1 && value.length <= 4096,
    about:
      "Each node that has this setting keeps backups in this folder. To make them on one node only, give KV_BACKUP_DIR to that node.",
  } as Option<string>,
  backupIntervalMinutes: whole(24 * 60, 1, 366 * 24 * 60, "The time between two such backups."),
  maxBackups: count(7, "So many of these backups of each node are kept."),
};

export type NodeOptions = OptionsOf<typeof nodeTable>;
export const nodeDefaults: NodeOptions = defaultsOf(nodeTable);

/**
 * The defaults with the given options in their place. With `commandCodec` "boost" no snapshot is
 * taken unless `snapshotLogBytes` is given: a C++ node can load none, and must get the whole log.
 */
export function kvOptionsOf(given: Partial<KvOptions>): KvOptions {
  const wholeLog = given.commandCodec === "boost" ? { snapshotLogBytes: -1 } : {};
  return { ...kvDefaults, ...wholeLog, ...given };
}

/** Limits that must be the same on every node, because each applies them to the same log. */
export const replicated = {
  /**
   * The total size of the versions that the store remembers after they were replaced or deleted. The log in memory
   * has at least as many bytes: see `SnapshotTaker`.
   */
  maxHistoryBytes: 24 * MiB,
  /** The size of one value. An Append that would make a longer one is refused. */
  maxValueBytes: 16 * MiB,
  /** With more sessions, the one that has been idle for longest is dropped. */
  maxSessions: 100_000,
  /** A session that has been idle for this long, by the clock of the log, is dropped. */
  maxSessionIdleMs: 3_600_000,
  /** How far a request's id may be above that of the session's first unfinished request. */
  maxSessionWindow: 8192,
  /**
   * Outcomes of unfinished requests that all sessions remember together. With more, the sessions that have
   * been idle for longest are dropped.
   */
  maxSessionOutcomes: 4 * 1024 * 1024,
  /** Old sessions that one command may drop, so that no command takes long. */
  maxSessionDropsPerCommand: 64,
  /**
   * Keys with a time to live of their own that one log entry may end, so that no entry takes long. Only
   * keys that one write has created and that are due in the same millisecond always end together.
   */
  maxExpiredKeysPerEntry: 1000,
  /** Bytes of a client's id. */
  maxClientIdBytes: 256,
  /** The size of a session's name: a client's id, and for revision 1 also what identifies the process. */
  maxSessionNameBytes: 256 + 19,
  /**
   * Keys in the ranges and leases of one write: those that it compares, and those that it deletes. A write
   * is carried out at once, and more keys would delay heartbeats.
   */
  maxKeysPerWrite: 10_000,
  /** A lease with so many keys takes no more. With those of one last write, all end together. */
  maxKeysPerLease: 8192,
  /** Compares, operations, ranges or leases in one request of the service `KeyValue`. */
  maxRequestItems: 1024,
  /** The size of all users and roles together: room for some 5,000 users. */
  maxAccessBytes: 1 * MiB,
  /** The size of a key in a log entry. Requests are checked against the smaller `KvOptions.maxKeyBytes`. */
  maxKeyBytes: 4 * MiB,
} as const;

/** The Clerk. */
export const clerkDefaults = {
  /** Deadline of a call that has no deadline of its own. */
  timeoutMs: 30_000,
  /**
   * Deadline of one attempt at one node, within the call's own. The time that the request may
   * need on the network is added, and an attempt goes on while a reply is arriving. At a node whose
   * writes are slow, a write gets twice the time of the previous one.
   */
  attemptTimeoutMs: 2_000,
  /**
   * When calls wait at the leader and no node has answered for this long, the Clerk asks the other
   * nodes whether they lead. `Infinity`: after `attemptTimeoutMs`.
   */
  silenceMs: 100,
  /** Between attempts, after every node of the list has failed. */
  minBackoffMs: 5,
  maxBackoffMs: 250,
  /** The calls that one Clerk may have in flight; further calls wait in order. */
  maxCallsInFlight: 1024,
  maxQueuedCalls: 65_536,
};

export type ClerkOptions = Readonly<typeof clerkDefaults>;

/** The port of a node that joins a cluster without `--listen`. It is also that of node 0 in `config/nodes.conf`. */
export const defaultNodePort = 29_016;

/** A larger file is not a node list. */
export const maxConfigFileBytes = 1 * MiB;

/** What a C++ node can take from the other nodes of its cluster. */
export const cppNodes = {
  /** Bytes of the entries in one AppendEntries; a single larger entry is sent alone. */
  maxAppendBytes: 50_000,
  /** With no more bytes of entries, a request fits into one TCP segment on most networks. */
  appendBytesSafe: 1_300,
  /**
   * How long a reply may take. The C++ node may have dropped the request, and campaigns 300 ms
   * after the last request that it took.
   */
  callTimeoutMs: 200,
  /** Bytes of a request from a C++ node, unless the option `maxRequestBytes` is set. */
  maxRequestBytes: 32 * MiB - 64 * KiB,
  /** A C++ node connects when it starts, and may send its first request much later. */
  firstRequestTimeoutMs: 60 * minuteMs,
  /** Bytes of one command: the request that holds it must stay below 60,000. */
  maxCommandBytes: 59_500,
  /** The longest pause between two AppendEntries: a C++ node's election timeout is 300 to 500 ms. */
  maxHeartbeatMs: 100,
} as const;

/** How long a removed node keeps serving the member list to connected clients before it exits. */
export const removedNodeDrainMs = 8_000;

export const clerkLimits = {
  /** Everything in a request except the key and the value: tags, lengths, ids, the RpcHeader. */
  requestOverheadBytes: 256,
  /** A C++ node can't take a larger request. */
  maxV1RequestBytes: 60_000,
  /** After so much time without a write the Clerk opens a new session: see `replicated.maxSessionIdleMs`. */
  maxSessionIdleMs: 59 * minuteMs,
  /**
   * A watch moves to another node when its node has sent nothing for this long. A node sends something
   * every few seconds.
   */
  watchSilenceMs: 10_000,
  /** How often a Clerk polls the member list. A removed node outlives one interval: see `removedNodeDrainMs`. */
  memberRefreshMs: 5_000,
  /** The shortest pause between two such questions, unless the members are changing. */
  minMemberRefreshMs: 1_000,
  /** How often the Clerk finds out which node answers fastest, if reads or watches want to know it. */
  nearestProbeMs: minuteMs,
  /** The shortest pause before the Clerk does so again when that node has failed. */
  minNearestProbeMs: 1_000,
  /** Time to live of a lease, and so of a lock. */
  leaseTtlMs: 10_000,
  minLeaseTtlMs: 1_000,
  /** By how much the clocks of this process and of a node may differ while a lease lives, as a fraction. */
  maxClockDrift: 0.02,
  /** How long `close` waits until the leases have ended. */
  maxCloseMs: 1_000,
} as const;

/** How a node serves watches. */
export const watchLimits = {
  /** A reply with several revisions has at most so many bytes of events. */
  replyBytes: 256 * KiB,
  /** The size of the events of one revision, which must fit into one reply. Watchers begin anew after a larger one. */
  maxRevisionBytes: 16 * MiB + 512 * KiB,
  /**
   * After events were sent to this many watchers or more, the next ones wait for `restShare` times as long as that
   * took. A single watcher often waits for a lock, which must not take longer when the system holds up the process.
   */
  minRestWatchers: 32,
  restShare: 4,
  /** But no longer than this, also when the system has held up the process. */
  maxRestMs: 5,
  /** Changes that one turn reads from the history, for all watchers that lag behind. */
  changesPerTick: 4096,
  /** Recent events stay in memory for each watcher that can't take them yet, */
  recentBytesPerWatcher: 4 * KiB,
  /** but no more than this for all watchers of the same ranges. */
  maxRecentBytes: 1 * MiB,
  /** The history is read once for so many groups of watchers, or else for each of them, */
  minCatchUpGroups: 16,
  /** and for each of them if the events for all would take more memory than this. */
  maxCatchUpBytes: 16 * MiB,
  /** A watcher is reported as stalled once its client has left events unread for this long. */
  stalledAfterMs: 5_000,
  /** Between two signs of life of a watch without events. */
  progressMs: 5_000,
  /** A watch waits for so long until the node has a leader, and the revision to begin with. */
  maxBeginMs: 2_000,
  /** A node that has known no leader for this long ends its watches. */
  maxLeaderlessMs: 3_000,
} as const;

/** Limits of the RPC layer that nobody needs to change. */
export const rpcLimits = {
  /** Unary calls of one connection that wait for other clients, as for a lock; further ones fail. */
  maxWaitingCalls: 8192,
  /** Connections that wait to be accepted. The system may allow fewer (`net.core.somaxconn`). */
  maxBacklogConnections: 4_096,
  /** Entries of metadata, and as many error details, in one header. */
  maxHeaderEntries: 128,
  /** Connections beyond `maxConnections` that may still authenticate; the oldest is closed first. */
  maxSurplusConnections: 64,
  /** Such a connection is closed when it has not authenticated for this long. */
  surplusConnectionMs: 5_000,
  /** After this many requests of one connection, other connections and the timers get a turn. */
  maxRequestsPerTick: 1024,
  /** When the requests of all clients together have taken this long, timers and privileged clients get a turn. */
  maxRequestMsPerTick: 10,
  /**
   * HTTP/2 frames that bring neither a request nor data, such as pings and resets. With more in a second, the
   * connection ends.
   */
  maxControlFramesPerSecond: 10_000,
  /**
   * A header list of HTTP/2 with more than `maxHeaderBytes` ends its request, and one with this many times as
   * much the connection.
   */
  maxHeaderBlockFactor: 4,
  /** A server stops reading from a client for at most this long because none of its calls ends. */
  parkedTimeoutMs: 5_000,
  /** The assumed size of a connection's replies before the first reply is there. */
  replyBytesGuess: 1 * MiB,
  /** Output is written before the end of a turn when it has this many bytes. */
  flushBytes: 16 * KiB,
  /** A value of this many bytes is written from where it lies; copying a smaller one costs less. */
  minZeroCopyBytes: 32 * KiB,
  /** The size of one write to a revision-2 socket. A slow peer must take each write within the timeout. */
  maxSocketWriteBytes: 1 * MiB,
  /** Streams pause while this many bytes wait for the kernel, so that replies need not wait. */
  maxStreamOutputBytes: 1 * MiB,
  /** When the keepalive checks of many connections are due together, one turn runs this many. */
  pacedTasksPerTick: 64,
  /** A handshake takes some ms of CPU, and heartbeats must not wait for those of a thousand clients. */
  tlsHandshakesPerTick: 4,
  /** When there is no room, a client whose handshake takes longer gives way to a new one. */
  tlsHandshakeMsWhenFull: 2_000,
  /**
   * The total size of the requests that one connection holds: those that began a stream or wait in one, and gRPC
   * requests that are incomplete or waiting. Further requests are refused.
   */
  maxWaitingRequestBytes: 64 * MiB,
  /** After this many messages of one stream, the other streams and the sockets get a turn. */
  streamMessagesPerTick: 64,
  /** The first size of an output buffer. Ten thousand replies in one turn take as many buffers. */
  outputBufferBytes: 1 * KiB,
  /** Output buffers that are kept for the next turn, of all connections together. */
  maxOutputPoolBytes: 8 * MiB,
  /** The first size of a client's read buffer. The size doubles each time a read fills the buffer to its end. */
  minReadMemoryBytes: 4 * KiB,
  maxReadMemoryBytes: 1 * MiB,
  /** The first buffer for a message that arrives in pieces. It grows as more arrives. */
  minGatherBytes: 256,
  /** That buffer has at most this many times the bytes that have arrived. */
  maxGatherAhead: 4,
  /** Output that the kernel may hold for a connection, with the defaults of Linux. */
  maxKernelOutputBytes: 4 * MiB,
  /** A reply no longer counts as arriving when no byte of it has come for this long. */
  maxReplyPauseMs: 1_000,
  /** Bounds of the pause before a call is repeated, unless its retry policy has others: see `backoffMs`. */
  minRetryMs: 50,
  maxRetryMs: 1_000,
  /** The same for a call that waits until its server can be reached. */
  minReadyCheckMs: 10,
  maxReadyCheckMs: 250,
  /** A server that has stopped answering gets one call of a `round_robin` channel in this time. */
  silentServerTrialMs: 30_000,
  /** The shortest time between two searches for calls whose deadline has passed. */
  deadlineScanMs: 1,
  /** A server that closes waits for calls in flight for this long by default. */
  closeGraceMs: 5_000,
  /** After this much silence the kernel checks whether the other machine is still there. */
  tcpKeepAliveMs: 15_000,
  /**
   * Time between two replies to a revision-1 client whose threads share a connection. The client
   * must read the first reply before the second arrives, even when Linux lets another process run
   * for 3 to 4 ms.
   */
  v1ReplyGapMs: 5,
  /** A client that was told to disconnect is disconnected after this long. */
  goAwayLingerMs: 500,
  /** Connections of one channel that only wait for replies; with more, the oldest is closed. */
  maxRetiredConnections: 16,
  /** The size of one file of TLS certificates or keys. A bundle of all public authorities takes a quarter of it. */
  maxTlsFileBytes: 1 * MiB,
  /** The JSON that `mprpc call` reads from standard input as one request. */
  maxRequestJsonBytes: 16 * MiB,
} as const;

/** A node reports a peer as unreachable if a probe gets no response within this time. */
export const probeTimeoutMs = 1_000;
