/** TLS, authentication and server checks for a client's connections. */

import { isLoopbackHost } from "../../lib/address.js";
import { getErrorMessage } from "../../lib/errors.js";
import type { OptionNames } from "../../lib/optionNames.js";
import { AccessMethods, ClusterMethods } from "../../proto/index.js";
import { toRpcError, type Problem } from "../../proto/problem.js";
import type { ChannelCredentials, ManagedConnection } from "../../rpc/authentication.js";
import type { ClientTlsOptions } from "../../rpc/index.js";
import type { ChannelOptions } from "../../rpc/mprpcChannel.js";
import { RpcError, RpcStatus } from "../../rpc/status.js";
import { callUnary } from "../../rpc/stub.js";
import { createSecretTls, type SharedSecret } from "../../rpc/tls/sharedSecret.js";
import {
  readRevocationList,
  createClientTlsOptions,
  tlsDirectory,
} from "../../rpc/tls/tlsDirectory.js";
import { checkCredentials } from "../../rpc/tls/tlsFiles.js";
import { checkTlsOptions, clientTlsOptionNames } from "../../rpc/tls/tlsOptions.js";
import { checkOptions } from "../checks.js";
import { ClerkError, invalidArgument } from "../clerkError.js";
import type { Endpoint } from "./endpoint.js";
import type { KnownCluster } from "./knownCluster.js";
import { readMembers, type MemberList } from "./memberList.js";
import type { Router } from "./router.js";

/** Login timeout. Allows for queueing, because a node verifies passwords serially. */
export const loginTimeoutMs = 10_000;

/**
 * Credentials that the Clerk presents on each new connection. Without `tls` or `secret`, they are sent only on
 * loopback.
 */
export interface Login {
  /** The name of a user created with `mprpc-raft user`. */
  readonly user: string;
  /** A password, or a token created with `mprpc-raft user`. */
  readonly password: string;
}

const loginNames: OptionNames<Login> = { user: true, password: true };

export interface Security {
  /**
   * TLS options, or a directory created by `mprpc-raft cert` that contains `ca.crt`, optionally the revocation list
   * `revoked.txt` and, for certificate authentication, `tls.crt` and `tls.key`. Default: no encryption.
   */
  readonly tls?: string | Omit<ClientTlsOptions, "allowPlain"> | undefined;
  /**
   * The cluster's shared secret, instead of `tls`: at least 32 characters of hex or base64. While you rotate the
   * secret, pass a list of secrets, starting with one that all nodes accept. Connections are encrypted, and
   * authenticated as the user `root`. If the property is present, it must not be undefined, so that an unset
   * environment variable can't turn encryption off.
   */
  readonly secret?: SharedSecret | undefined;
  /**
   * Allows unencrypted connections to other machines, without `tls` or `secret`. Default: true with a config file, and
   * false with addresses.
   */
  readonly allowPlaintext?: boolean | undefined;
  /** Default: the user named in the client certificate, if any. */
  readonly login?: Login | undefined;
}

/**
 * Returns the TLS options for channels to `nodes`.
 * @throws ClerkError INVALID_ARGUMENT if the certificate directory can't be read, if the secret is invalid, or if the
 *   password would be sent over the network unencrypted.
 */
export function resolveTls(
  security: Security,
  nodes: readonly { readonly host: string }[],
): Pick<ChannelOptions, "tls"> {
  const { tls, secret, login, allowPlaintext = false } = security;
  checkOptions("login", login, loginNames);
  const given = {
    ...(tls === "" && { tls }),
    ...(login && { "login.user": login.user, "login.password": login.password }),
  };
  for (const [name, value] of Object.entries(given))
    if (typeof value !== "string" || value === "")
      throw invalidArgument(`${name} is missing or empty`);
  if ("secret" in security && secret === undefined)
    throw invalidArgument("secret is undefined: check that its environment variable is set");
  if (secret !== undefined) {
    if (tls !== undefined) throw invalidArgument("tls and secret are mutually exclusive");
    return { tls: loadSecret(secret) };
  }
  if (typeof tls !== "string") checkTlsOptions(tls, clientTlsOptionNames, invalidArgument);
  if (login !== undefined && tls === undefined) assertLoopback(nodes);
  const remote = nodes.find(({ host }) => !isLoopbackHost(host));
  if (remote !== undefined && tls === undefined && !allowPlaintext)
    throw invalidArgument(
      `the connection to ${remote.host} would not be encrypted: pass "secret" or "tls" or, on a trusted network, "allowPlaintext: true"`,
    );
  return tls === undefined ? {} : { tls: typeof tls === "string" ? loadTlsDirectory(tls) : tls };
}

/**
 * Returns whether the Clerk may connect to an address. Without TLS, only the address identifies a server, so passwords
 * are sent only on loopback, and never to the address of a removed member.
 */
export function mayConnect(
  { tls, secret, login, allowPlaintext = false }: Security,
  { host }: { readonly host: string },
  isRemoved: boolean,
): boolean {
  if ((tls ?? secret) !== undefined) return true;
  return login === undefined
    ? allowPlaintext || isLoopbackHost(host)
    : isLoopbackHost(host) && !isRemoved;
}

/** @throws ClerkError INVALID_ARGUMENT if any of `nodes` is not a loopback address. */
export function assertLoopback(nodes: readonly { readonly host: string }[]): void {
  const remote = nodes.find(({ host }) => !isLoopbackHost(host));
  if (remote === undefined) return;
  const problem = `cannot send a password to ${remote.host} without encryption: use TLS, by giving a directory that contains ca.crt as the tls option or with --certs`;
  throw invalidArgument(problem);
}

/**
 * Checks a new connection against what the Clerk knows of its cluster, and only then logs in. Calls to a rejected server
 * fail with UNAVAILABLE, without having been sent.
 */
export async function authenticate(
  connection: ManagedConnection,
  node: Endpoint,
  router: Router,
  login: Login | undefined,
): Promise<void> {
  const { view } = router;
  const { cluster } = view;
  // A C++ node would never respond to the check.
  if (view.mayHaveCppNodes) return cluster.track(connection, node);
  rejectIf(cluster.checkCertificate(connection));
  const list = await fetchMembers(connection);
  if (view.isChoosing) rejectIf(await view.checkRivals(node, list));
  // Another connection may have revealed a revocation in the meantime.
  rejectIf(cluster.checkCertificate(connection) ?? cluster.checkList(list, node));
  router.learn(node, list);
  // Check again: a removed node that is still shutting down sends a list that revokes its own certificate.
  rejectIf(cluster.checkCertificate(connection));
  cluster.track(connection, node);
  if (login !== undefined)
    await callUnary(connection, AccessMethods.Login, login, { timeoutMs: loginTimeoutMs });
}

/** Returns credentials for diagnostics, which accept a node of any cluster unless its certificate is revoked. */
export function checkCertificateOnly(cluster: KnownCluster): ChannelCredentials {
  return { authenticate: async (connection) => rejectIf(cluster.checkCertificate(connection)) };
}

export async function fetchMembers(connection: ManagedConnection): Promise<MemberList> {
  try {
    return readMembers(await callUnary(connection, ClusterMethods.ListMembers, {}));
  } catch (error) {
    // The channel would report any other status, such as overload, as a rejected login.
    throw new RpcError(RpcStatus.UNAVAILABLE, getErrorMessage(error), { cause: error });
  }
}

function rejectIf(problem: Problem | null): void {
  if (problem !== null) throw toRpcError(RpcStatus.UNAVAILABLE, problem);
}

function loadSecret(secret: SharedSecret): ClientTlsOptions {
  try {
    return createSecretTls(secret).client;
  } catch (error) {
    throw new ClerkError("INVALID_ARGUMENT", `secret: ${getErrorMessage(error)}`, { cause: error });
  }
}

function loadTlsDirectory(directory: string): ClientTlsOptions {
  try {
    // Fail early. Otherwise every call would retry the connection until its deadline.
    const files = tlsDirectory(directory);
    checkCredentials(files.load(), files.paths);
    readRevocationList(directory);
  } catch (error) {
    // Omit `cause`, which would show the path. The user may have passed a secret as `tls` by mistake.
    throw invalidArgument(`tls: ${getErrorMessage(error)}`);
  }
  return createClientTlsOptions(directory);
}
