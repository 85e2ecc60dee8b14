import { createHash, type X509Certificate } from "node:crypto";
import type { TLSSocket } from "node:tls";
import { clearInterval, setInterval } from "../../lib/timers.js";
import { distrust, peerIdentity } from "../peerIdentity.js";
import { getCertificateNodeIds } from "./tlsDirectory.js";

const recheckMs = 1_000;

/**
 * Identifies a client in a revocation list by its public key. The certificate's fingerprint would not do: anyone can
 * alter an ECDSA signature so that it stays valid, and that changes the fingerprint.
 */
export function getKeyId({ publicKey }: X509Certificate): string {
  return createHash("sha256")
    .update(publicKey.export({ format: "der", type: "spki" }))
    .digest("hex")
    .slice(0, 32);
}

/** Enforces `ServerTlsOptions.readRevokedKeys` on one port. */
export class RevokedKeys {
  readonly #read: () => ReadonlySet<string>;
  readonly #keyIds = new Map<TLSSocket, string>();
  #timer: NodeJS.Timeout | undefined;

  constructor(read: () => ReadonlySet<string>) {
    this.#read = read;
  }

  /** Call before the connection's first request. */
  check(socket: TLSSocket): void {
    const identity = peerIdentity(socket);
    // Nodes are checked in their handshake.
    if (!identity?.authorized || getCertificateNodeIds(identity).length > 0) return;
    const id = getKeyId(identity.certificate);
    const revoked = this.#tryRead();
    if (revoked?.has(id) !== false)
      return distrust(
        socket,
        revoked ? "CERT_REVOKED" : "the node's revocation list is unreadable",
      );
    if (this.#keyIds.size === 0)
      this.#timer = setInterval(() => this.#recheck(), recheckMs).unref();
    this.#keyIds.set(socket, id);
    socket.once("close", () => {
      this.#keyIds.delete(socket);
      if (this.#keyIds.size === 0) clearInterval(this.#timer);
    });
  }

  #recheck(): void {
    const revoked = this.#tryRead();
    for (const [socket, id] of this.#keyIds) if (revoked?.has(id) !== false) socket.destroy();
  }

  #tryRead(): ReadonlySet<string> | undefined {
    try {
      return this.#read();
    } catch {
      return undefined;
    }
  }
}
