import type { UnaryChannel } from "./service.js";

/**
 * Client-side authentication for a channel. The handshake consists of ordinary calls, so each scheme is a service on
 * the server plus a `ChannelCredentials` on the client:
 *
 *     MprpcChannel                              RpcProvider
 *     connected: credentials.authenticate() ──► a service with `authenticates` checks the proof and
 *                                               calls controller.origin.authenticate(principal)
 *     ready: all other calls ─────────────────► handlers read controller.origin.principal
 *
 * Later calls on the connection carry no credentials. One instance may be shared by several channels.
 */
export interface ChannelCredentials {
  /**
   * Performs the handshake on a new `connection`, which accepts one call at a time. If the promise rejects, the channel
   * closes the connection and fails the queued calls.
   */
  authenticate(connection: UnaryChannel): Promise<void>;
}
