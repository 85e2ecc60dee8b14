import type { RaftPeer } from "../../raft/raftPeer.js";
import { RaftRpcUtil, type PeerOptions, type RaftRpcUtilOptions } from "../../raft/raftRpcUtil.js";
import type { PeerDirectory } from "../../raft/transport/peerDirectory.js";
import type { NodeHandshake } from "../../raft/transport/nodeHandshake.js";
import type { ServerAddress } from "../../rpc/client/dial.js";
import { MprpcChannel } from "../../rpc/mprpcChannel.js";
import type { NodeSecurity } from "./nodeSecurity.js";

/** Initial delay before peer discovery while there is no leader. It doubles with each attempt. */
const minSearchMs = 1_000;
const maxSearchMs = 8_000;

export interface PeersConfig {
  readonly peerDirectory: PeerDirectory;
  readonly handshake: NodeHandshake;
  readonly security: NodeSecurity;
  readonly options: Omit<PeerOptions, "credentials" | "tls">;
  /** Creates the stub for a peer. Default: a `RaftRpcUtil`. */
  readonly connect?: ((node: number, options: RaftRpcUtilOptions) => RaftPeer) | undefined;
}

/** Manages a node's connections to the other members. */
export class Peers {
  readonly #config: PeersConfig;
  readonly #peers = new Map<number, RaftPeer>();
  #search: NodeJS.Timeout | undefined;

  constructor(config: PeersConfig) {
    this.#config = config;
    config.peerDirectory.onMoved = (member) => this.#peers.get(member)?.reconnect?.();
  }

  /** Implements `RaftConfig.connect`. Raft closes the stub when the peer is removed from the cluster. */
  connect(id: number): RaftPeer {
    const { peerDirectory, handshake, security, options, connect } = this.#config;
    const peerOptions = {
      ...options,
      addresses: () => peerDirectory.getAddresses(id),
      credentials: handshake.credentialsFor(id),
      tls: security.tlsTo(id, peerDirectory),
    };
    const peer = connect?.(id, peerOptions) ?? new RaftRpcUtil(peerOptions);
    this.#peers.set(id, peer);
    return peer;
  }

  retainMembers(ids: ReadonlySet<number>): void {
    for (const id of this.#peers.keys()) if (!ids.has(id)) this.#peers.delete(id);
  }

  /** Reconnects to all peers after a cluster key has been revoked. */
  reconnect(): void {
    for (const peer of this.#peers.values()) peer.reconnect?.();
  }

  /**
   * Runs peer discovery while there is no leader: queries the peers and `seeds` for the current members and their
   * addresses. Discovery succeeds as long as each member can reach one other, even if all addresses have changed. It
   * also lets a node detect that it has been removed.
   */
  findLeader(seeds: readonly ServerAddress[], isLeaderKnown: () => boolean): void {
    const { peerDirectory } = this.#config;
    let ms = minSearchMs;
    const discover = (): void => {
      if (isLeaderKnown()) ms = minSearchMs;
      else {
        for (const seed of seeds) this.#probe(null, () => [seed]);
        for (const id of this.#peers.keys()) this.#probe(id, () => peerDirectory.getAddresses(id));
        ms = Math.min(2 * ms, maxSearchMs);
      }
      this.#search = setTimeout(discover, ms).unref();
    };
    this.#search = setTimeout(discover, ms).unref();
  }

  stop(): void {
    clearTimeout(this.#search);
  }

  /** Connects only to perform the handshake, which exchanges membership and addresses. */
  #probe(member: number | null, addresses: () => readonly ServerAddress[]): void {
    const { peerDirectory, handshake, security } = this.#config;
    const tls = security.tlsTo(member, peerDirectory);
    const credentials = handshake.credentialsFor(member);
    const channel = new MprpcChannel({ addresses, credentials, ...(tls && { tls }) });
    // Keep the channel open while it is trying the next address.
    const close = (): void => {
      if (channel.state !== "connecting") channel.close();
    };
    channel.onConnected = close;
    channel.onConnectionLost = close;
    channel.onConnectFailed = close;
    channel.connectNow();
  }
}
