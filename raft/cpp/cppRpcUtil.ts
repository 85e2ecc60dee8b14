import { MprpcController } from "../../rpc/mprpcController.js";
import {
  openChannel,
  RaftRpcUtil,
  type PeerChannel,
  type RaftRpcUtilOptions,
} from "../raftRpcUtil/raftRpcUtil.js";
import type { MonitoredPeer } from "./maybeCppPeer.js";

/** RPC timeout for C++ nodes, which may drop requests silently. It must be below their 300 ms election timeout. */
const cppCallTimeoutMs = 200;

/**
 * The RPC client for a peer that may be a C++ node. All calls share one connection to preserve their order. When the
 * connection is lost, queued calls fail instead of waiting for a reconnect, because the restarted process may not be
 * ready for them.
 */
export class CppRpcUtil extends RaftRpcUtil implements MonitoredPeer {
  onLost: () => void = () => {};
  readonly #channel: PeerChannel;
  #lastProtocolVersion: 1 | 2 | undefined = undefined;
  /** Aborted when the peer's process exits, to fail the calls queued for it. */
  #process = new AbortController();

  constructor(options: RaftRpcUtilOptions, open = () => openChannel(options)) {
    const channel = open();
    super(options, () => channel);
    this.#channel = channel;
  }

  /** Uses a short timeout, so that a dropped request is retried before the C++ node starts an election. */
  protected override callTimeoutMs(extraMs: number): number {
    // A connection's protocol version is unknown until the first reply.
    this.#lastProtocolVersion = this.#channel.protocolVersion ?? this.#lastProtocolVersion;
    return this.#lastProtocolVersion === 2
      ? super.callTimeoutMs(extraMs)
      : Math.min(super.callTimeoutMs(0), cppCallTimeoutMs);
  }

  protected override newController(timeoutMs: number): MprpcController {
    return new MprpcController({ timeoutMs, signal: this.#process.signal });
  }

  protected override connectionLost(): void {
    this.#process.abort();
    this.#process = new AbortController();
    this.onLost();
  }
}
