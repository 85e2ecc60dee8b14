import type { Logger } from "../../lib/logger.js";
import type { Address } from "../../rpc/rpcProvider.js";
import type { NodeHandshake } from "../handshake/nodeHandshake.js";
import type { Raft } from "../raft.js";
import type { RaftPeer } from "../raftPeer.js";
import type { PeerOptions } from "../raftRpcUtil/raftRpcUtil.js";
import type { RaftService } from "../raftRpcUtil/raftService.js";
import { CppNodeAddresses } from "./cppNodeAddresses.js";
import { CppPolicy } from "./cppPolicy.js";
import { CppRaftService } from "./cppRaftService.js";
import { CppRpcUtil } from "./cppRpcUtil.js";
import { MaybeCppPeer } from "./maybeCppPeer.js";
import { cppPeerDefaults, type CppPeerOptions } from "./options.js";
import { PeerKind } from "./peerKind.js";

/** Per-node state for a cluster that may contain C++ nodes (`commandCodec=boost`). */
export class CppCluster {
  /** Passed as `RaftConfig.peerPolicy`. */
  readonly policy = new CppPolicy();
  readonly #nodes: readonly Address[];
  readonly #addresses: CppNodeAddresses;
  readonly #options: CppPeerOptions;
  readonly #peers = new Map<number, MaybeCppPeer>();

  private constructor(
    nodes: readonly Address[],
    addresses: CppNodeAddresses,
    options: CppPeerOptions,
  ) {
    this.#options = options;
    this.#nodes = nodes;
    this.#addresses = addresses;
  }

  static async of(
    nodes: readonly Address[],
    overrides: Partial<CppPeerOptions>,
  ): Promise<CppCluster> {
    const options = { ...cppPeerDefaults, ...overrides };
    const addresses = await CppNodeAddresses.of(nodes, overrides.cppSourceAddresses);
    return new CppCluster(nodes, addresses, options);
  }

  /** Creates this node's Raft service. */
  raftService(raft: Raft, log: Logger): RaftService {
    const onRequest = (from: number): void => this.#peers.get(from)?.onCppRequest();
    return new CppRaftService(raft, log, this.#addresses, onRequest);
  }

  /** Creates the client for peer `id`. For `canCppNodeApply`, see `MaybeCppPeerOptions`. */
  peer(
    id: number,
    handshake: NodeHandshake,
    options: Omit<PeerOptions, "credentials">,
    canCppNodeApply: (command: Uint8Array) => boolean,
    log: Logger,
  ): RaftPeer {
    const { cppStartMs, cppStartMsPerNode } = this.#options;
    // The peer's startup grace period, counted from when its port opens. See `cppStartMs`.
    const startMs = cppStartMs + (this.#nodes.length - id) * cppStartMsPerNode;
    const kind = new PeerKind(handshake.credentialsFor(id, { maybeCppNode: true }), startMs);
    const { host, port } = this.#nodes[id]!;
    const calls = new CppRpcUtil({ ...options, host, port, credentials: kind });
    const peer = new MaybeCppPeer(calls, kind, { id, policy: this.policy, canCppNodeApply, log });
    this.#peers.set(id, peer);
    return peer;
  }
}
