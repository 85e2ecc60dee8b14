import type { SecureVersion } from "node:tls";
import { checkOptionNames, type OptionNames } from "../../lib/optionNames.js";
import type { PeerIdentity } from "../peerIdentity.js";
import {
  checkCredentials,
  credentialNames,
  type TlsCredentials,
  type TlsSource,
} from "./tlsFiles.js";

/** The TLS options that clients and servers have in common. */
export interface TlsOptions {
  /** Static PEM data, or a reloadable source such as `TlsFiles`. */
  readonly credentials: TlsCredentials | TlsSource;
  /** The oldest protocol version to accept. Default: TLSv1.2. */
  readonly minVersion?: SecureVersion;
}

/** TLS options of an `RpcProvider`. The credentials must include `cert` and `key`. */
export interface ServerTlsOptions extends TlsOptions {
  /** Requests a client certificate (mTLS), exposed to handlers as `controller.origin.identity`. */
  readonly requestCert?: boolean;
  /**
   * With `requestCert`, rejects clients without a certificate signed by `credentials.ca`. Default: true. If false, a
   * client may present no certificate, and then has no identity. A certificate that fails verification is always
   * rejected.
   */
  readonly rejectUnauthorized?: boolean;
  /** Also accepts clients without TLS, on the same port. Default: false. */
  readonly allowPlain?: boolean;
  /**
   * Returns the IDs of revoked client keys: see `getKeyId`. Their certificates count as unauthorized, and their open
   * connections are closed within a second. If it throws, that applies to all clients. @internal
   */
  readonly readRevokedKeys?: () => ReadonlySet<string>;
  /** The likely cause of a failed handshake, which is added to the error that `onError` receives. */
  readonly failureHint?: string;
}

/** TLS options of an `MprpcChannel`. `cert` and `key` are needed only for mTLS. */
export interface ClientTlsOptions extends Partial<TlsOptions> {
  /** The name that must be in the server's certificate. Default: the channel's host. */
  readonly servername?: string;
  /**
   * Called after each TLS handshake, before any request is sent. Return `undefined` or `true` to accept the server. An
   * exception or any other result, including a promise, rejects it.
   */
  readonly verifyServer?: (identity: PeerIdentity | undefined) => void;
  /** If false, accepts any certificate, including an attacker's. For testing only. Default: true. */
  readonly rejectUnauthorized?: boolean;
  /**
   * Falls back to plaintext after a failed TLS handshake, then tries TLS again on the following attempt. An active
   * attacker can force this downgrade and read or modify all traffic, so use it only while migrating servers to TLS.
   * Default: false.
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
  failureHint: true,
  readRevokedKeys: true,
};
export const clientTlsOptionNames: OptionNames<ClientTlsOptions> = {
  ...tlsOptionNames,
  servername: true,
  verifyServer: true,
};

/** Like `checkOptionNames`, for TLS options and their credentials. A `TlsSource` may have any members. */
export function checkTlsOptions(
  tls: Partial<TlsOptions> | undefined,
  names: typeof serverTlsOptionNames | typeof clientTlsOptionNames,
  toError?: (message: string) => Error,
): void {
  checkOptionNames("tls", tls, names, toError);
  if (!("load" in Object(tls?.credentials)))
    checkOptionNames("tls.credentials", tls?.credentials, credentialNames, toError);
}

export const defaultTlsMinVersion: SecureVersion = "TLSv1.2";

/**
 * Caches an object derived from credentials, such as a TLS context, and rebuilds it when they change. Building one
 * takes milliseconds, too slow to do per connection.
 */
export class CredentialsCache<T> {
  readonly #source: TlsSource;
  readonly #make: (credentials: TlsCredentials) => T;
  #credentials: TlsCredentials | null = null;
  #value: T | null = null;
  /** Cached validation error of `#credentials`, so they are not rechecked on every connection. */
  #error: unknown = null;

  constructor(credentials: TlsCredentials | TlsSource, make: (credentials: TlsCredentials) => T) {
    this.#source = "load" in credentials ? credentials : { load: () => credentials };
    this.#make = make;
  }

  /** The object in use; null before the first success. */
  get current(): T | null {
    return this.#value;
  }

  /** @throws Error if the current credentials are invalid; `current` is left unchanged. */
  refresh(): T {
    const credentials = this.#source.load();
    if (credentials !== this.#credentials) this.#take(credentials);
    if (this.#error !== null) throw this.#error;
    return this.#value!;
  }

  #take(credentials: TlsCredentials): void {
    this.#credentials = credentials;
    this.#error = null;
    try {
      checkCredentials(credentials, this.#source.paths);
      this.#value = this.#make(credentials);
    } catch (error) {
      this.#error = error;
    }
  }
}
