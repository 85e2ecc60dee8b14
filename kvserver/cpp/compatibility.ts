/** Everything that depends on whether the cluster may contain C++ nodes. Only this file reads `commandCodec`. */

import type { PeerModeConfig } from "../../cluster/node/application.js";
import { cppDirectoryRules } from "../../cluster/node/cpp/fixedMembership.js";
import { nativePeerMode, type PeerMode } from "../../cluster/node/peerMode.js";
import { nodeRaftDefaults } from "../../cluster/settings.js";
import type { Conflict } from "../../config/settings.js";
import { KiB, MiB } from "../../lib/bytes.js";
import { ConfigError } from "../../lib/configError.js";
import { raftDefaults, type RaftOptions } from "../../raft/options.js";
import { HealthService } from "../../rpc/services/index.js";
import type { KvNodeOptions, KvOptions } from "../options.js";
import { ArchiveError } from "../state/cpp/boostArchive.js";
import { encodeBoostOp, isBoostOp } from "../state/cpp/boostOp.js";
import { mixedNoop, type OpRules } from "../state/cpp/opEntries.js";

export interface Compatibility extends OpRules {
  /** Overrides of `kvDefaults`. */
  readonly defaults: Partial<KvOptions>;
  readonly raftDefaults: RaftOptions;
  findConflict(raft: Partial<RaftOptions>): Conflict | undefined;
  /** @throws ConfigError if the feature is not available in this mode. */
  assertSupported(feature: keyof typeof nativeFeatures): void;
  createPeerMode(config: PeerModeConfig<{ node: Partial<KvNodeOptions> }>): Promise<PeerMode>;
}

export function chooseCompatibility({ commandCodec }: Partial<KvOptions>): Compatibility {
  return commandCodec === "boost" ? withCppNodes : native;
}

const native: Compatibility = {
  allowsCppNodes: false,
  defaults: {},
  raftDefaults: nodeRaftDefaults,
  findConflict: () => undefined,
  assertSupported() {},
  encodeOp: (op) => encodeBoostOp(op, { maxBytes: Infinity }),
  createPeerMode: async () => nativePeerMode,
};

const conflictText = "can't be combined with commandCodec=boost: remove one of them";

/** The features that a cluster with C++ nodes lacks, each with its error message. */
const nativeFeatures = {
  "--join":
    "membership changes are not supported in a cluster with C++ nodes (commandCodec=boost): finish the migration first",
  restore: "C++ nodes can't join a restored cluster: remove the setting commandCodec=boost",
  embedding:
    "an embedded node can't run with commandCodec=boost: use npx mprpc-raft server instead",
  secret: conflictText,
  "mandatory TLS": "C++ nodes don't support TLS: commandCodec=boost requires plaintextPeers=true",
};

/** The election timeout of a C++ node is fixed at 300 to 500 ms. */
const maxHeartbeatMs = 100;
/** A C++ leader sends all of a follower's missing entries in one request. */
const maxRequestBytes = 32 * MiB - 64 * KiB;

const withCppNodes: Compatibility = {
  allowsCppNodes: true,
  // C++ nodes can't install snapshots, so they need the whole log.
  defaults: { snapshotLogBytes: -1 },
  raftDefaults,

  findConflict({ heartbeatMs = raftDefaults.heartbeatMs, readMode = raftDefaults.readMode }) {
    if (heartbeatMs > maxHeartbeatMs)
      return [
        ["heartbeatMs"],
        `heartbeatMs (${heartbeatMs}) must be at most ${maxHeartbeatMs} with commandCodec=boost`,
      ];
    if (readMode !== "readIndex")
      return [
        ["readMode"],
        "readMode must be readIndex with commandCodec=boost: C++ nodes do not honor leader leases",
      ];
    return undefined;
  },

  assertSupported(feature) {
    throw new ConfigError(feature, 0, nativeFeatures[feature]);
  },

  encodeOp(op) {
    if (op.clientId.length > 0 && op.requestId > 0) return encodeBoostOp(op);
    throw new ArchiveError(
      "in a cluster with C++ nodes, a write requires a ClientId and a RequestId of at least 1",
    );
  },

  async createPeerMode({ bootstrap, settings, secret, certs, log }) {
    if (secret !== undefined) this.assertSupported("secret");
    if (certs !== undefined && settings.node.plaintextPeers !== true)
      this.assertSupported("mandatory TLS");
    const { adminPort = 0, etcdPort, backupDir } = settings.node;
    for (const [name, isRequested] of Object.entries({
      adminPort: adminPort > 0,
      etcdPort,
      backupDir,
    }))
      if (isRequested) throw new ConfigError(name, 0, conflictText);
    const { CppCluster } = await import("../../raft/cpp/cppCluster.js");
    const cluster = await CppCluster.of(bootstrap.nodes, settings.node);
    return {
      allowsCppNodes: true,
      directoryRules: cppDirectoryRules,
      raftConfig: { options: raftDefaults, noop: mixedNoop, peerPolicy: cluster.policy },
      rpcOptions: {
        maxRequestBytes,
        maxRequestFields: 1_000_000,
        maxTotalRequestBytes: 32 * maxRequestBytes,
        // A C++ node connects at start-up, but may send its first request much later.
        firstRequestTimeoutMs: 60 * 60_000,
      },
      createRaftService: (raft) => cluster.raftService(raft, log),
      // A C++ leader can't tell a follower whether it has caught up, so the node's health ignores its readiness.
      createHealthService: () => new HealthService(),
      connect: (id, peers, options) => cluster.peer(id, peers.handshake, options, isBoostOp, log),
    };
  },
};
