import type { ChannelCredentials, NewConnection } from "../../rpc/authentication.js";
import { RpcError, RpcStatus } from "../../rpc/status.js";
import type { NodeCredentials } from "../handshake/nodeCredentials.js";

/** A C++ node is reported as "unknown" until it has finished starting. */
export type PeerKindName = "unknown" | "typescript" | "cpp";

/**
 * Detects whether the peer at an address is a C++ node or a TypeScript node. A C++ node opens its port before it has
 * read its config file, and any Raft request in that window crashes it. It ignores calls to unknown services, however,
 * so the node handshake is a safe probe.
 *
 *                 the handshake succeeds
 *     unknown ──────────────────────────────────────────────► typescript
 *        │  ▲ ◄───── the connection is lost or refused ──────┘
 *        │  │
 *        │  └─────── the connection is lost or refused ──────┐
 *        └─────────────────────────────────────────────────► cpp
 *                 no reply to the handshake for `startMs`, or the node sends a protocol v1 request
 */
export class PeerKind implements ChannelCredentials {
  /** Called when the peer is identified as a ready C++ node or as a TypeScript node. */
  onFound: (kind: PeerKindName) => void = () => {};
  readonly #credentials: Pick<NodeCredentials, "authenticate">;
  readonly #startMs: number;
  #current: PeerKindName = "unknown";
  /** Aborts the handshake in progress. */
  #handshake: AbortController | null = null;

  /** @param startMs how long a C++ node may take to start. */
  constructor(credentials: Pick<NodeCredentials, "authenticate">, startMs: number) {
    this.#credentials = credentials;
    this.#startMs = startMs;
  }

  get name(): PeerKindName {
    return this.#current;
  }

  async authenticate(connection: NewConnection): Promise<void> {
    // C++ nodes do not support authentication.
    if (this.#current === "cpp") return;
    const handshake = new AbortController();
    this.#handshake = handshake;
    try {
      const options = { timeoutMs: this.#startMs, signal: handshake.signal };
      await this.#credentials.authenticate(connection, options);
      this.#become("typescript");
    } catch (error) {
      const timedOut = error instanceof RpcError && error.status === RpcStatus.DEADLINE_EXCEEDED;
      // The C++ node never replies to the handshake, which leaves this connection unusable. The channel will reconnect.
      if (timedOut) this.#become("cpp");
      throw error;
    }
  }

  /** Called on a protocol v1 request from the peer, which identifies it as a C++ node that has finished starting. */
  onCppRequest(): void {
    // Ignore the request if the peer is already identified. For a TypeScript peer, it is either forged or stale.
    if (this.#current !== "unknown") return;
    this.#become("cpp");
    this.#handshake?.abort();
  }

  /** Called when the connection is lost or refused. The next connection may reach a different process. */
  lost(): void {
    this.#become("unknown");
  }

  #become(kind: PeerKindName): void {
    if (kind !== this.#current && kind !== "unknown") this.onFound(kind);
    this.#current = kind;
  }
}
