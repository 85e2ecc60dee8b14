import { isIP, Socket } from "node:net";
import { connect as connectTls, createSecureContext, type SecureContext } from "node:tls";
import { asError, messageOf } from "../../lib/errors.js";
import type { RpcError } from "../api/status.js";
import { unavailable } from "../connection/systemError.js";
import { maybePlain, tlsErrorText } from "../tls/tlsError.js";
import {
  MadeOfCredentials,
  tlsMinVersionDefault,
  type ClientTlsOptions,
} from "../tls/tlsOptions.js";
import { connectWithMemory } from "./readMemory.js";

/** Each `dial` calls one of these functions once, after it has returned. */
export interface DialOwner {
  onConnected(socket: Socket): void;
  onConnectFailed(error: RpcError): void;
}

export interface ServerAddress {
  /** A host name or an IP address. */
  readonly host: string;
  readonly port: number;
}

/**
 * Makes connections to one server, with TLS or without. If the server has several addresses, they
 * are tried in rounds, each address once in a round, and the one that worked last comes first.
 */
export class Dialer {
  readonly #addresses: () => readonly ServerAddress[];
  readonly #timeoutMs: number;
  readonly #tls: ClientTlsOptions | undefined;
  readonly #context: MadeOfCredentials<SecureContext>;
  #current: ServerAddress | undefined;
  /** The addresses that were tried in this round. */
  readonly #tried = new Set<string>();
  /** Addresses where the last TLS handshake failed; `allowPlain` is set. */
  readonly #plainNext = new Set<string>();
  /** Added to errors while the old credentials are in use because the new ones are invalid. */
  #staleHint = "";

  /** @param addresses is called before each attempt. */
  constructor(
    addresses: () => readonly ServerAddress[],
    timeoutMs: number,
    tls: ClientTlsOptions | undefined,
  ) {
    this.#addresses = addresses;
    this.#timeoutMs = timeoutMs;
    this.#tls = tls;
    const minVersion = tls?.minVersion ?? tlsMinVersionDefault;
    this.#context = new MadeOfCredentials(tls?.credentials ?? {}, (credentials) =>
      createSecureContext({ ...credentials, minVersion }),
    );
  }

  /** The address of the last attempt. Before any attempt, it is the address that will be tried first. */
  get address(): ServerAddress {
    return this.#current ?? this.#addresses()[0] ?? nowhere;
  }

  /** Whether this round has an address left. If not, the next attempt begins a new round. */
  nextAddress(): boolean {
    if (this.#untried().length > 0) return true;
    this.#tried.clear();
    return false;
  }

  /** The last address has proved to be the server's: the next attempt begins with it. */
  keepAddress(): void {
    this.#tried.clear();
  }

  /** Connects, the TLS handshake included. Destroying the socket ends the attempt. */
  dial(owner: DialOwner): Socket {
    const left = this.#untried();
    const last = textOf(this.address);
    this.#current = left.find((address) => textOf(address) === last) ?? left[0];
    const address = textOf(this.address);
    this.#tried.add(address);
    const tls = this.#plainNext.delete(address) ? undefined : this.#tls;
    const socket = this.#open(tls);
    let connected = false;
    const giveUp = (): void => {
      if (!connected) socket.destroy(new Error(`no answer within ${this.#timeoutMs} ms`));
    };
    // After a pause of this process its timers fire before its sockets report events. With
    // `setImmediate` a connection that was established during the pause counts.
    const timer = setTimeout(() => setImmediate(giveUp), this.#timeoutMs);
    let failure: Error | null = null;
    let reached = false;
    const onError = (error: Error): void => {
      failure ??= error;
    };
    const onClose = (): void => {
      clearTimeout(timer);
      const inHandshake = tls !== undefined && reached && failure !== null;
      if (inHandshake && tls.allowPlain === true) this.#plainNext.add(address);
      owner.onConnectFailed(this.#failed(failure, inHandshake));
    };
    socket.on("error", onError);
    socket.on("close", onClose);
    socket.once("connect", () => {
      reached = true;
    });
    socket.once(tls === undefined ? "connect" : "secureConnect", () => {
      connected = true;
      clearTimeout(timer);
      socket.off("error", onError);
      socket.off("close", onClose);
      owner.onConnected(socket);
    });
    return socket;
  }

  #untried(): readonly ServerAddress[] {
    return this.#addresses().filter((address) => !this.#tried.has(textOf(address)));
  }

  #open(tls: ClientTlsOptions | undefined): Socket {
    const { address } = this;
    try {
      if (address === nowhere) throw new Error("no address is known");
      if (tls === undefined) return connectWithMemory({ ...address });
      const { rejectUnauthorized = true } = tls;
      const name = serverName(tls, address.host);
      const named = name === undefined ? {} : { servername: name };
      const secureContext = this.#currentContext();
      return connectTls({ ...address, ...named, rejectUnauthorized, secureContext });
    } catch (error) {
      return new Socket().destroy(asError(error));
    }
  }

  /** If new credentials are invalid, the old ones stay in use. */
  #currentContext(): SecureContext {
    this.#staleHint = "";
    try {
      return this.#context.refresh();
    } catch (error) {
      if (this.#context.current === null) throw error;
      this.#staleHint = ` (new credentials are not in use: ${messageOf(error)})`;
      return this.#context.current;
    }
  }

  #failed(failure: Error | null, inHandshake: boolean): RpcError {
    const address = textOf(this.address);
    if (!inHandshake || failure === null) {
      return unavailable(`connecting to ${address}`, failure ?? "closed");
    }
    const hint = maybePlain(failure)
      ? " (does the server speak TLS, or require another certificate?)"
      : "";
    const text = new Error(`${tlsErrorText(failure)}${hint}${this.#staleHint}`, { cause: failure });
    return unavailable(`TLS handshake with ${address}`, text);
  }
}

const nowhere: ServerAddress = { host: "unknown", port: 0 };

function textOf({ host, port }: ServerAddress): string {
  return `${host}:${port}`;
}

function serverName({ servername }: ClientTlsOptions, host: string): string | undefined {
  if (typeof servername === "function") return servername();
  // Node does the same by default, but rejects an IP address as `servername`.
  return servername ?? (isIP(host) === 0 ? host : undefined);
}
