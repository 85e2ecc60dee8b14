import { formatAddress } from "../../lib/address.js";
import type { MprpcChannel } from "../../rpc/mprpcChannel.js";
import type { MprpcController } from "../../rpc/mprpcController.js";
import { RpcStatus, type RpcError } from "../../rpc/status.js";
import type { ClerkNode } from "./endpoint.js";

/** Identifies the node that one of the `ClerkEvents` is about. */
export interface ConnectionEvent {
  /** The node's address, as `host:port`. */
  readonly address: string;
}

/** A connection to a node was lost or could not be established. */
export interface ConnectionFailureEvent extends ConnectionEvent {
  /** Why the connection failed. Its `cause` is the system or TLS error, if any. */
  readonly error: RpcError;
}

/** The events of a `Clerk`, each about one node. Connections that the Clerk closes itself are not reported. */
export interface ClerkEvents {
  /** A node has responded for the first time, or for the first time since its `disconnect`. */
  connect: ConnectionEvent;
  /** The connection to a node was lost. The Clerk reconnects when it needs the node. */
  disconnect: ConnectionFailureEvent;
  /**
   * A connection attempt, TLS handshake or login failed. Each distinct error is reported only once, until the node's
   * next `connect` event.
   */
  connectionError: ConnectionFailureEvent;
}

export const eventNames: Record<keyof ClerkEvents, true> = {
  connect: true,
  disconnect: true,
  connectionError: true,
};

export type Emit = <Name extends keyof ClerkEvents>(name: Name, event: ClerkEvents[Name]) => void;

/** Maximum number of `connectionError` events per node and outage. */
const maxErrorsPerOutage = 8;

/**
 * Derives events from the channel to one node. An open socket does not count as connected until the node responds,
 * because a wrong port may belong to another server that accepts every connection.
 */
export class ConnectionMonitor {
  /** The latest failure, or null if the node has responded since. */
  error: RpcError | null = null;
  #isConnected = false;
  readonly #channel: MprpcChannel;
  readonly #emit: Emit;
  readonly #reported = new Set<string>();

  constructor(channel: MprpcChannel, emit: Emit) {
    this.#channel = channel;
    this.#emit = emit;
    channel.onConnectFailed = (error, address) => this.#onFailure(error, address);
    channel.onConnectionLost = (error, closedToCancel, address) => {
      if (!closedToCancel) this.#onFailure(error, address);
    };
  }

  /** Called when a unary call on the channel has completed. */
  onCallEnded(controller: MprpcController): void {
    if (this.#isConnected) return;
    const channel = this.#channel;
    if (channel.protocolVersion !== undefined) {
      this.#isConnected = true;
      this.error = null;
      this.#reported.clear();
      this.#emit("connect", { address: formatAddress(channel) });
    } else if (controller.status === RpcStatus.DEADLINE_EXCEEDED && this.#reported.size === 0) {
      // A timeout is the least informative error, so it never replaces an earlier error.
      this.#onFailure(controller.error(), channel);
    }
  }

  #onFailure(error: RpcError, node: ClerkNode): void {
    const event = { address: formatAddress(node), error };
    this.error = error;
    if (this.#isConnected) {
      this.#isConnected = false;
      return this.#emit("disconnect", event);
    }
    const kind = `${event.address} ${error.code} ${error.reason}`;
    if (this.#reported.has(kind) || this.#reported.size >= maxErrorsPerOutage) return;
    this.#reported.add(kind);
    this.#emit("connectionError", event);
  }
}
