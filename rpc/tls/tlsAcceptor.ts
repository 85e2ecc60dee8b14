import { Socket } from "node:net";
import { createServer, type Server, type TLSSocket } from "node:tls";
import { errnoOf } from "../../lib/errors.js";
import { PacedTasks } from "../connection/pacedTasks.js";
import { isSystemError } from "../connection/systemError.js";
import type { RpcOptions } from "../options.js";
import { FirstBytes } from "./firstBytes.js";
import { isTlsHello, tlsErrorText } from "./tlsError.js";
import type { TlsCredentials } from "./tlsFiles.js";
import { MadeOfCredentials, tlsMinVersionDefault, type ServerTlsOptions } from "./tlsOptions.js";

/** A handshake costs milliseconds of CPU, so a burst of them must not delay heartbeats. */
export const tlsHandshakesPerTick = 4;

export interface TlsAcceptorOwner {
  /** `socket` speaks TLS after its handshake, or plain text if the options allow that. */
  onAccepted(socket: Socket): void;
  /** A handshake with `peer` failed, or new credentials are invalid (`peer` is then empty). */
  onError(error: Error, peer: string): void;
}

interface PendingSocket {
  readonly socket: Socket;
  /** When the connection was accepted. */
  readonly since: number;
}

type TimeLimits = Pick<RpcOptions, "tlsHandshakeTimeoutMs" | "firstRequestTimeoutMs">;

/**
 * The handshakes that all providers of this process have to begin. When there are too many, the clients that
 * have waited longest are about to give up, so a handshake with them would be in vain.
 */
const handshakes = new PacedTasks(tlsHandshakesPerTick, "newest first");

/**
 * The server's side of TLS handshakes. A handshake uses the credentials that are current when it
 * begins; established connections are not affected by new credentials.
 *
 *     accept ─► silent ── first bytes ──► waits for its turn ─► handshake ─► onAccepted
 *                             └────────── plain text, if allowed ───────────────┘
 */
export class TlsAcceptor {
  readonly #owner: TlsAcceptorOwner;
  readonly #allowPlain: boolean;
  readonly #maxSilenceMs: number;
  readonly #server: MadeOfCredentials<Server>;
  /** Connections before the end of their handshake, by both their addresses: see `endsOf`. */
  readonly #pending = new Map<string, PendingSocket>();
  /** So that the same invalid credentials are not reported with every connection. */
  #lastReloadError = "";

  /**
   * `protocols`: those that clients may ask for (ALPN); empty for any.
   * @throws Error when the options or the credentials are invalid.
   */
  constructor(
    options: ServerTlsOptions,
    protocols: readonly string[],
    limits: TimeLimits,
    owner: TlsAcceptorOwner,
  ) {
    const { tlsHandshakeTimeoutMs, firstRequestTimeoutMs } = limits;
    this.#owner = owner;
    this.#allowPlain = options.allowPlain ?? false;
    // A client without TLS may be silent before its first request.
    this.#maxSilenceMs = this.#allowPlain ? firstRequestTimeoutMs : tlsHandshakeTimeoutMs;
    this.#server = new MadeOfCredentials(options.credentials, (credentials) =>
      this.#makeServer(options, protocols, credentials, tlsHandshakeTimeoutMs),
    );
    this.#server.refresh();
  }

  /** How many connections have not finished their handshake. */
  get pending(): number {
    return this.#pending.size;
  }

  accept(socket: Socket): void {
    const ends = endsOf(socket);
    socket.on("error", () => {});
    if (ends === null) {
      socket.destroy();
      return;
    }
    this.#pending.set(ends, { socket, since: performance.now() });
    socket.on("close", () => this.#forget(ends, socket));
    const first = new FirstBytes(socket, this.#maxSilenceMs, (bytes) => {
      if (!this.#allowPlain || isTlsHello(bytes)) {
        handshakes.run(() => this.#beginHandshake(socket, first));
      } else {
        first.giveBack();
        this.#forget(ends, socket);
        this.#owner.onAccepted(socket);
      }
    });
  }

  #beginHandshake(socket: Socket, first: FirstBytes): void {
    if (socket.destroyed) return;
    first.giveBack();
    // A client that closes its half during the handshake has gone.
    socket.allowHalfOpen = false;
    // This server does not listen itself: the provider accepts connections, within its limits.
    this.#refreshed().emit("connection", socket);
  }

  /** @throws Error when the new credentials are invalid; the old ones then stay in use. */
  reload(): void {
    this.#server.refresh();
    this.#lastReloadError = "";
  }

  /**
   * Makes room for another connection. Returns false when no connection has waited for `ms` for the end of
   * its handshake.
   */
  destroyOldest(ms: number): boolean {
    const [oldest] = this.#pending;
    if (oldest === undefined) return false;
    const [ends, { socket, since }] = oldest;
    if (performance.now() - since < ms) return false;
    this.#pending.delete(ends);
    destroyPending(socket);
    return true;
  }

  destroyAll(): void {
    for (const { socket } of this.#pending.values()) destroyPending(socket);
  }

  #refreshed(): Server {
    try {
      this.reload();
    } catch (error) {
      const text = tlsErrorText(error);
      if (text !== this.#lastReloadError) {
        this.#lastReloadError = text;
        this.#owner.onError(new Error(`new TLS credentials: ${text}`, { cause: error }), "");
      }
    }
    return this.#server.current!;
  }

  #makeServer(
    options: ServerTlsOptions,
    protocols: readonly string[],
    credentials: TlsCredentials,
    timeoutMs: number,
  ): Server {
    const { requestCert = false, rejectUnauthorized = true } = options;
    if (credentials.cert === undefined) {
      throw new Error("the TLS credentials of a provider need cert and key");
    }
    // Node's default is the authorities of the web, which would let in every owner of a web site.
    if (requestCert && rejectUnauthorized && credentials.ca === undefined) {
      throw new Error("requestCert needs credentials.ca, the authority of the clients");
    }
    const server = createServer({
      ...credentials,
      // Without `ca` no client certificate is authorized, not even by the authorities of the web.
      ca: credentials.ca ?? [],
      requestCert,
      rejectUnauthorized,
      minVersion: options.minVersion ?? tlsMinVersionDefault,
      handshakeTimeout: timeoutMs,
      ...(protocols.length > 0 && { ALPNProtocols: [...protocols] }),
    });
    server.on("secureConnection", (socket) => this.#onSecure(socket));
    server.on("tlsClientError", (error, socket) => this.#onFailed(error, socket));
    return server;
  }

  #onSecure(socket: TLSSocket): void {
    const ends = endsOf(socket);
    if (ends !== null) this.#pending.delete(ends);
    this.#owner.onAccepted(socket);
  }

  #onFailed(error: Error, socket: TLSSocket): void {
    const peer = peerOf(socket);
    const reason = reasonOf(error, socket);
    // After a timeout Node leaves the socket open.
    socket.destroy();
    if (reason === null) return;
    this.#owner.onError(new Error(`the TLS handshake failed: ${reason}`, { cause: error }), peer);
  }

  #forget(ends: string, socket: Socket): void {
    if (this.#pending.get(ends)?.socket === socket) this.#pending.delete(ends);
  }
}

/** A client that has sent nothing may speak revision 1, and takes a FIN for an empty reply. */
function destroyPending(socket: Socket): void {
  if (socket.bytesRead === 0) socket.resetAndDestroy();
  else socket.destroy();
}

/** What the client did wrong, or null when it only closed the connection. */
function reasonOf(error: Error, socket: TLSSocket): string | null {
  // After refusing a certificate Node closes the connection and reports ECONNRESET.
  const refusal: unknown = socket.authorizationError;
  if (typeof refusal === "string") return `the client's certificate is refused: ${refusal}`;
  if (isSystemError(error) || errnoOf(error) === "ECONNRESET") return null;
  return tlsErrorText(error);
}

/** Address and port of the client, as far as they are known. */
function peerOf(socket: TLSSocket): string {
  // A closed TLS socket has lost its addresses, but the TCP socket under it, `_parent`, has not.
  const below: unknown = Reflect.get(socket, "_parent");
  const { remoteAddress, remotePort } =
    socket.remoteAddress === undefined && below instanceof Socket ? below : socket;
  return `${remoteAddress ?? "?"}:${remotePort ?? 0}`;
}

/** Both addresses of a connection, which identify it; null when it is closed already. */
function endsOf(socket: Socket): string | null {
  const { localAddress, localPort, remoteAddress, remotePort } = socket;
  if (remoteAddress === undefined || localAddress === undefined) return null;
  return `${localAddress} ${localPort} ${remoteAddress} ${remotePort}`;
}
