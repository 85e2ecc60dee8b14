import type { RaftPeer } from "../../raft/raftPeer.js";
import { RaftRpcUtil, type PeerOptions, type RaftRpcUtilOptions } from "../../raft/raftRpcUtil.js";
import type { PeerDirectory } from "../../raft/transport/peerDirectory.js";
import type { NodeHandshake } from "../../raft/transport/nodeHandshake.js";
import type { ServerAddress } from "../../rpc/client/dial.js";
import { MprpcChannel } from "../../rpc/mprpcChannel.js";
import type { NodeSecurity } from "./nodeSecurity.js";

/** How long this node waits without a leader before it looks for the others. The wait doubles with each attempt. */
const minSearchMs = 1_000;
const maxSearchMs = 8_000;

export interface PeersConfig {
  readonly book: PeerDirectory;
  readonly handshake: NodeHandshake;
  readonly security: NodeSecurity;
  readonly options: Omit<PeerOptions, "credentials" | "tls">;
  /** Makes the stub of another node. Default: a `RaftRpcUtil`. */
  readonly connect?: ((node: number, options: RaftRpcUtilOptions) => RaftPeer) | undefined;
}

/** The connections of a node to the other members. */
export class Peers {
  readonly #config: PeersConfig;
  readonly #peers = new Map<number, RaftPeer>();
  #search: NodeJS.Timeout | undefined;

  constructor(config: PeersConfig) {
    this.#config = config;
    config.book.onMoved = (member) => this.#peers.get(member)?.reconnect?.();
  }

  /** For `RaftConfig.connect`. Raft closes the stub when the node is no member any more. */
  connect(id: number): RaftPeer {
    const { book, handshake, security, options, connect = connectTo } = this.#config;
    const peer = connect(id, {
      ...options,
      addresses: () => book.addressesOf(id),
      credentials: handshake.credentialsFor(id),
      tls: security.tlsTo(id, book),
    });
    this.#peers.set(id, peer);
    return peer;
  }

  membersAre(ids: ReadonlySet<number>): void {
    for (const id of this.#peers.keys()) if (!ids.has(id)) this.#peers.delete(id);
  }

  /** Makes all connections anew, because a cluster key is no longer valid. */
  reconnect(): void {
    for (const peer of this.#peers.values()) peer.reconnect?.();
  }

  /**
   * While no leader is known, asks the other members and the nodes at `seeds` who the members are and where they can
   * be reached. All members may have new addresses; then it is enough that each member knows the address of one
   * other. This is also how a removed node learns of its removal.
   */
  findLeader(seeds: readonly ServerAddress[], isLeaderKnown: () => boolean): void {
    const { book } = this.#config;
    let ms = minSearchMs;
    const look = (): void => {
      if (isLeaderKnown()) ms = minSearchMs;
      else {
        for (const seed of seeds) this.#ask(null, () => [seed]);
        for (const id of this.#peers.keys()) this.#ask(id, () => book.addressesOf(id));
        ms = Math.min(2 * ms, maxSearchMs);
      }
      this.#search = setTimeout(look, ms).unref();
    };
    this.#search = setTimeout(look, ms).unref();
  }

  stop(): void {
    clearTimeout(this.#search);
  }

  /** The handshake alone tells both nodes what they want to know. */
  #ask(member: number | null, addresses: () => readonly ServerAddress[]): void {
    const { book, handshake, security } = this.#config;
    const tls = security.tlsTo(member, book);
    const credentials = handshake.credentialsFor(member);
    const channel = new MprpcChannel({ addresses, credentials, ...(tls && { tls }) });
    // After a failure the channel may go on to the next address.
    const close = (): void => {
      if (channel.state !== "connecting") channel.close();
    };
    channel.onConnected = close;
    channel.onConnectionLost = close;
    channel.onConnectFailed = close;
    channel.connectNow();
  }
}

function connectTo(_node: number, options: RaftRpcUtilOptions): RaftPeer {
  return new RaftRpcUtil(options);
}
