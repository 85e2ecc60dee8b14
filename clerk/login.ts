/** TLS and authentication settings for a Clerk's connections. */
import { isLoopbackHost } from "../lib/loopback.js";
import { getErrorMessage } from "../lib/errors.js";
import type { OptionNames } from "../lib/optionNames.js";
import { AccessMethods } from "../proto/index.js";
import type { ChannelCredentials } from "../rpc/api/authentication.js";
import { callUnary } from "../rpc/api/stub.js";
import type { MprpcChannelOptions } from "../rpc/mprpcChannel.js";
import { createClientTlsOptions, tlsDirectory } from "../rpc/tls/tlsDirectory.js";
import { clientTlsOptionNames, type ClientTlsOptions } from "../rpc/tls/tlsOptions.js";
import { checkOptions, ClerkError, invalidArgument } from "./errors.js";

/** Login timeout. Allows for queueing, because a node verifies passwords serially. */
export const loginTimeoutMs = 10_000;

export interface Login {
  readonly user: string;
  /** A password, or a token created with `mprpc user`. */
  readonly password: string;
}

const loginNames: OptionNames<Login> = { user: true, password: true };

export interface Security {
  /**
   * TLS options, or a directory created by `mprpc cert` that contains `ca.crt` and, for certificate authentication,
   * `tls.crt` and `tls.key`. Default: no encryption.
   */
  readonly tls?: string | Omit<ClientTlsOptions, "allowPlain"> | undefined;
  /** Default: the user named in the client certificate, if any. */
  readonly login?: Login | undefined;
}

/**
 * Returns the TLS and credential options for channels to `nodes`.
 * @throws ClerkError INVALID_ARGUMENT if the certificate directory can't be read, or if the password would be sent over
 *   the network unencrypted.
 */
export function channelSecurity(
  { tls, login }: Security,
  nodes: readonly { readonly host: string }[],
): Pick<MprpcChannelOptions, "tls" | "credentials"> {
  checkOptions("login", login, loginNames);
  if (typeof tls !== "string") checkOptions("tls", tls, clientTlsOptionNames);
  if (login !== undefined && tls === undefined) assertLoopback(nodes);
  return {
    ...(tls !== undefined && { tls: typeof tls === "string" ? loadTlsDirectory(tls) : tls }),
    ...(login !== undefined && { credentials: loginCredentials(login) }),
  };
}

/** Returns whether the Clerk may connect to a discovered address. Passwords require TLS, except on loopback. */
export function mayConnect({ tls, login }: Security, { host }: { readonly host: string }): boolean {
  return tls !== undefined || login === undefined || isLoopbackHost(host);
}

/** @throws ClerkError INVALID_ARGUMENT if any of `nodes` is not a loopback address. */
export function assertLoopback(nodes: readonly { readonly host: string }[]): void {
  const remote = nodes.find(({ host }) => !isLoopbackHost(host));
  if (remote === undefined) return;
  const problem = `cannot send a password to ${remote.host} without encryption: use TLS`;
  throw invalidArgument(problem);
}

/** Logs in on each new connection. */
export function loginCredentials({ user, password }: Login): ChannelCredentials {
  return {
    async authenticate(connection) {
      const options = { timeoutMs: loginTimeoutMs };
      await callUnary(connection, AccessMethods.Login, { user, password }, options);
    },
  };
}

function loadTlsDirectory(directory: string): ClientTlsOptions {
  try {
    // Fail early. Otherwise every call would retry the connection until its deadline.
    tlsDirectory(directory).load();
  } catch (error) {
    throw new ClerkError("INVALID_ARGUMENT", `tls: ${getErrorMessage(error)}`, { cause: error });
  }
  return createClientTlsOptions(directory);
}
