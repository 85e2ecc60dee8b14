import type { SecureVersion } from "node:tls";
import type { OptionNames } from "../../lib/optionNames.js";
import { checkCredentials } from "./tlsCheck.js";
import type { TlsCredentials, TlsSource } from "./tlsFiles.js";

interface TlsOptions {
  /** PEM texts, or a source that can change them, such as `TlsFiles`. */
  readonly credentials: TlsCredentials | TlsSource;
  /** Default: TLSv1.2. */
  readonly minVersion?: SecureVersion;
}

/** TLS on an `RpcProvider`. Its credentials need `cert` and `key`. */
export interface ServerTlsOptions extends TlsOptions {
  /** Asks clients for a certificate (mTLS), which handlers find in `controller.origin.identity`. */
  readonly requestCert?: boolean;
  /**
   * With `requestCert`: refuses clients without a certificate from `credentials.ca`. Default: true.
   * When it is false, handlers must check `PeerIdentity.authorized`.
   */
  readonly rejectUnauthorized?: boolean;
  /** Also accepts clients without TLS, on the same port. Default: false. */
  readonly allowPlain?: boolean;
}

/** TLS on an `MprpcChannel`. It needs `cert` and `key` only if the server asks for them. */
export interface ClientTlsOptions extends Partial<TlsOptions> {
  /**
   * The name that must be in the server's certificate. Default: the channel's host. A function is
   * called for each new connection.
   */
  readonly servername?: string | (() => string);
  /** False accepts any certificate, also an attacker's: for experiments only. Default: true. */
  readonly rejectUnauthorized?: boolean;
  /**
   * After a failed TLS handshake the next attempt is made without TLS, and the one after it with TLS
   * again. An attacker who can disturb the connection can then read and change everything. So use this
   * only while servers are moved to TLS. Default: false.
   */
  readonly allowPlain?: boolean;
}

const tlsOptionNames = {
  credentials: true,
  minVersion: true,
  rejectUnauthorized: "boolean",
  allowPlain: "boolean",
} as const;
export const serverTlsOptionNames: OptionNames<ServerTlsOptions> = {
  ...tlsOptionNames,
  requestCert: "boolean",
};
export const clientTlsOptionNames: OptionNames<ClientTlsOptions> = {
  ...tlsOptionNames,
  servername: true,
};

export const tlsMinVersionDefault: SecureVersion = "TLSv1.2";

/**
 * Keeps an object that is made from credentials, such as a TLS context, and makes it again when
 * they have changed. Making one takes milliseconds, too long for every connection.
 */
export class MadeOfCredentials<T> {
  readonly #source: TlsSource;
  readonly #make: (credentials: TlsCredentials) => T;
  #credentials: TlsCredentials | null = null;
  #made: T | null = null;
  /** The error of `#credentials`, so that invalid ones are not checked at every connection. */
  #problem: unknown = null;

  constructor(credentials: TlsCredentials | TlsSource, make: (credentials: TlsCredentials) => T) {
    this.#source = "load" in credentials ? credentials : { load: () => credentials };
    this.#make = make;
  }

  /** The object in use; null before the first success. */
  get current(): T | null {
    return this.#made;
  }

  /** @throws Error when the current credentials are invalid; `current` then stays as it was. */
  refresh(): T {
    const credentials = this.#source.load();
    if (credentials !== this.#credentials) this.#take(credentials);
    if (this.#problem !== null) throw this.#problem;
    return this.#made!;
  }

  #take(credentials: TlsCredentials): void {
    this.#credentials = credentials;
    this.#problem = null;
    try {
      checkCredentials(credentials, this.#source.paths);
      this.#made = this.#make(credentials);
    } catch (error) {
      this.#problem = error;
    }
  }
}
