import { parseAddress } from "../../lib/address.js";
import type { Environment } from "../../lib/environment.js";
import type { Members } from "../../raft/core/index.js";
import { NodeHandshake } from "../../raft/handshake/nodeHandshake.js";
import type { Peer } from "../../raft/handshake/peerDirectory.js";
import type { NodeHandshakeOptions } from "../../raft/raftRpcUtil/index.js";
import type { ClientTlsOptions, ServerAddress } from "../../rpc/index.js";
import { MprpcChannel } from "../../rpc/mprpcChannel.js";

/** An authenticated node that has responded to a probe, and the member list in its introduction. */
export interface Sighting extends Peer {
  readonly members: Members | null;
}

/** How a node proves itself to its peers, and checks them. */
export interface PeerTrust extends Pick<
  NodeHandshakeOptions,
  "allowPlaintext" | "application" | "knownVersion" | "readRevocationList" | "version"
> {
  readonly tls?: ClientTlsOptions | undefined;
}

/** Connects to other nodes only to perform the handshake. A target is a member ID or an address. */
export class Probes {
  /** The result of each target's last probe; null if it failed. */
  readonly results = new Map<number | string, Sighting | null>();
  /** Why each target's last probe failed. */
  readonly #errors = new Map<number | string, string>();
  readonly #channels = new Map<number | string, MprpcChannel>();
  readonly #handshake: NodeHandshake;
  readonly #tls: ClientTlsOptions | undefined;
  #isClosed = false;

  constructor(handshake: NodeHandshake, tls: ClientTlsOptions | undefined) {
    this.#handshake = handshake;
    this.#tls = tls;
  }

  /** Resolves once `results` has been updated, or at once if the target is already being probed. */
  async probe(target: number | string, addresses: readonly ServerAddress[]): Promise<void> {
    if (this.#isClosed || this.#channels.has(target)) return;
    let result: Sighting | null = null;
    const credentials = this.#handshake.credentialsFor(typeof target === "number" ? target : null, {
      onProbed: (peer, { members }) => (result = { ...peer, members }),
    });
    const channel = new MprpcChannel({
      addresses: () => addresses,
      credentials,
      maxCallsInFlight: 1,
      ...(this.#tls && { tls: this.#tls }),
    });
    this.#channels.set(target, channel);
    await new Promise<void>((resolve) => {
      const finish = (error?: Error): void => {
        if (error !== undefined) this.#errors.set(target, error.message);
        // The channel may be trying the next address.
        if (channel.state !== "connecting") resolve();
      };
      channel.onConnected = channel.onConnectionLost = channel.onConnectFailed = finish;
      channel.connectNow();
    });
    channel.close();
    this.#channels.delete(target);
    this.results.set(target, result);
  }

  /** Adds the error of each target that has not responded to `message`. */
  withErrors(message: string): string {
    const failed = [...this.#errors].filter(([target]) => this.results.get(target) === null);
    return [message, ...new Set(failed.map(([, error]) => error))].join("; ");
  }

  close(): void {
    this.#isClosed = true;
    for (const channel of this.#channels.values()) channel.close();
  }
}

/** A slower node is missing from this survey, but its probe continues, and counts in the next one. */
const maxSurveyMs = 1_000;

/**
 * Probes without claiming to be a member, so that the nodes of any cluster respond. Also, if this node runs from a
 * copied directory, no peer mistakes it for the original member at a new address.
 */
export class Survey extends Probes {
  readonly #trust: PeerTrust;
  readonly #environment: Environment;

  constructor(trust: PeerTrust, environment: Environment) {
    super(new NodeHandshake({ ...trust, me: -1 }), trust.tls);
    this.#trust = trust;
    this.#environment = environment;
  }

  /** Returns the nodes at `addresses`, except those on the revocation list. */
  async run(addresses: readonly string[]): Promise<Map<string, Sighting>> {
    for (const known of this.results.keys())
      if (!addresses.includes(known as string)) this.results.delete(known);
    const probes = addresses.map((address) =>
      this.probe(address, [parseAddress(address) ?? []].flat()),
    );
    await new Promise<void>((resolve) => {
      const cancel = this.#environment.setTimer(maxSurveyMs, resolve);
      void Promise.all(probes).then(() => resolve(cancel()));
    });
    const found = new Map<string, Sighting>();
    for (const address of addresses) {
      const peer = this.results.get(address);
      if (peer && !this.#isRevoked(peer)) found.set(address, peer);
    }
    return found;
  }

  #isRevoked({ certificateId = "" }: Peer): boolean {
    try {
      return this.#trust.readRevocationList?.().has(certificateId) === true;
    } catch {
      // If the list is unreadable, treat the peer as revoked. The handshakes between members report the error.
      return true;
    }
  }
}
