/** How the connections of a Clerk are encrypted, and how they show which user it is. */
import { isLoopbackHost } from "../lib/loopback.js";
import { messageOf } from "../lib/errors.js";
import type { OptionNames } from "../lib/optionNames.js";
import { AccessMethods } from "../proto/index.js";
import type { ChannelCredentials } from "../rpc/api/authentication.js";
import { callUnary } from "../rpc/api/stub.js";
import type { MprpcChannelOptions } from "../rpc/mprpcChannel.js";
import { clientTlsOf, tlsFolder } from "../rpc/tls/tlsFolder.js";
import { clientTlsOptionNames, type ClientTlsOptions } from "../rpc/tls/tlsOptions.js";
import { checkOptions, ClerkError } from "./errors.js";

/** A node checks one password at a time, and others may be waiting. */
export const loginTimeoutMs = 10_000;

export interface Login {
  readonly user: string;
  /** A password, or a token that `mprpc user` has made. */
  readonly password: string;
}

const loginNames: OptionNames<Login> = { user: true, password: true };

export interface Security {
  /**
   * The folder with `ca.crt`, and for a user without a password also `tls.crt` and `tls.key`, as `mprpc cert`
   * makes it; or the options for other certificates. Default: no encryption.
   */
  readonly tls?: string | Omit<ClientTlsOptions, "allowPlain"> | undefined;
  /** Default: the user of the certificate, if there is one. */
  readonly login?: Login | undefined;
}

/**
 * The options of the channels to `nodes`.
 * @throws ClerkError INVALID_ARGUMENT when the folder can't be read, and when the password would travel through a
 *   network without encryption.
 */
export function channelSecurity(
  { tls, login }: Security,
  nodes: readonly { readonly host: string }[],
): Pick<MprpcChannelOptions, "tls" | "credentials"> {
  checkOptions("login", login, loginNames);
  if (typeof tls !== "string") checkOptions("tls", tls, clientTlsOptionNames);
  if (login !== undefined && tls === undefined) mustBeLoopback(nodes);
  return {
    ...(tls !== undefined && { tls: typeof tls === "string" ? ofFolder(tls) : tls }),
    ...(login !== undefined && { credentials: loginCredentials(login) }),
  };
}

/** Whether a Clerk may connect to a node of which the cluster has told it. A password needs encryption. */
export function mayConnect({ tls, login }: Security, { host }: { readonly host: string }): boolean {
  return tls !== undefined || login === undefined || isLoopbackHost(host);
}

/** @throws ClerkError INVALID_ARGUMENT when a password to one of `nodes` would travel through a network. */
export function mustBeLoopback(nodes: readonly { readonly host: string }[]): void {
  const remote = nodes.find(({ host }) => !isLoopbackHost(host));
  if (remote === undefined) return;
  const problem = `a password would travel to ${remote.host} without encryption: use TLS`;
  throw new ClerkError("INVALID_ARGUMENT", problem);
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

function ofFolder(folder: string): ClientTlsOptions {
  try {
    // Otherwise each call would try to connect until its deadline.
    tlsFolder(folder).load();
  } catch (error) {
    throw new ClerkError("INVALID_ARGUMENT", `tls: ${messageOf(error)}`, { cause: error });
  }
  return clientTlsOf(folder);
}
