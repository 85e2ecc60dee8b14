import type { Logger } from "../../lib/logger.js";
import { nativeVersion } from "../../raft/core/index.js";
import type { Raft } from "../../raft/raft.js";
import type { RaftConfig } from "../../raft/raftConfig.js";
import type { RaftPeer } from "../../raft/raftPeer.js";
import { type PeerOptions, RaftService } from "../../raft/raftRpcUtil/index.js";
import type { Peers } from "../identity/peers.js";
import type { RpcOptions } from "../../rpc/options.js";

/** The highest cluster version that this binary supports. See docs/upgrading.md for when to increase it. */
export const knownVersion: number = nativeVersion;

/** How a node works with its peers. It is chosen once, at start-up. */
export interface PeerMode {
  /**
   * Whether all members run this implementation. Only then does a cluster have an ID, membership changes, scheduled
   * backups and HTTP ports.
   */
  readonly isNative: boolean;
  readonly raftConfig: RaftConfig;
  /** Defaults for the node's port. Settings override them. */
  readonly rpcOptions: Partial<RpcOptions>;
  createRaftService(raft: Raft, log: Logger): RaftService;
  connect(id: number, peers: Peers, options: Omit<PeerOptions, "credentials">): RaftPeer;
}

export const nativePeerMode: PeerMode = {
  isNative: true,
  raftConfig: { knownVersion },
  rpcOptions: {},
  createRaftService: (raft, log) => new RaftService(raft, log),
  connect: (id, peers) => peers.connect(id),
};
