import { equalBytes } from "../../lib/bytes.js";
import { NodeIdentity } from "../../raft/transport/nodeHandshake.js";
import type { PeerIdentity, Principal } from "../../rpc/api/peerIdentity.js";
import { RpcStatus } from "../../rpc/api/status.js";
import type { CallOrigin } from "../../rpc/mprpcController.js";
import { anyNodeName, getCertificateNodeIds } from "../../rpc/tls/tlsDirectory.js";
import type { KvOptions } from "../options.js";
import { unrestrictedUser, createDeniedUser, type User, type Users } from "./users.js";

export type ClientOptions = Pick<KvOptions, "v1User" | "allowAnonymous">;

const help = "see docs/guides/security.md";
const unauthenticated = createDeniedUser(
  RpcStatus.UNAUTHENTICATED,
  `authentication required: log in, or connect with a client certificate (${help})`,
);
export const noCertificateText = `no administrator exists yet: connect with a client certificate, or set allowAnonymous=true to give clients without one full access (${help})`;
const noCertificate = createDeniedUser(RpcStatus.UNAUTHENTICATED, noCertificateText);
const revokedLogin = createDeniedUser(RpcStatus.UNAUTHENTICATED, "login is no longer valid");
const noSuchUser = createDeniedUser(
  RpcStatus.PERMISSION_DENIED,
  "unknown user in client certificate",
);

/** The identity of an authenticated client. */
export class UserPrincipal implements Principal {
  readonly privileged = false;
  readonly name: string;
  /** ID of the password or token used to log in. Null for certificate authentication and for protocol v1 clients. */
  readonly secretId: Uint8Array | null;
  /** Cached lookup result, valid as long as the current users are `#users`. */
  #user = unrestrictedUser;
  #users: Users | null = null;

  constructor(name: string, secretId: Uint8Array | null = null) {
    this.name = name;
    this.secretId = secretId;
  }

  resolve(users: Users): User {
    if (this.#users === users) return this.#user;
    this.#users = users;
    return (this.#user = this.#find(users));
  }

  #find(users: Users): User {
    const user = users.find(this.name);
    const id = this.secretId;
    if (id === null) return user ?? noSuchUser;
    // If the secret was revoked, the client can log in again with a new password or token.
    return user?.secrets.some((secret) => equalBytes(secret.id, id)) === true ? user : revokedLogin;
  }
}

/**
 * Maps a connection to its effective user:
 *
 * | connection                  | auth off                        | auth on                |
 * | --------------------------- | ------------------------------- | ---------------------- |
 * | logged in                   | full access                     | that user              |
 * | with a client certificate   | full access                     | the certificate's user |
 * | protocol v1 without TLS     | full access                     | the user `v1User`      |
 * | from a cluster member       | full access                     | full access            |
 * | from a non-member node      | denied                          | denied                 |
 * | anything else without TLS   | full access                     | denied                 |
 * | anything else with TLS      | full access if `allowAnonymous` | denied                 |
 *
 * Members get full access because they forward etcd API requests that they have already authorized.
 */
export function resolveUser(origin: CallOrigin, users: Users, options: ClientOptions): User {
  const { principal, identity } = origin;
  if (principal?.privileged === true) return unrestrictedUser;
  if (principal instanceof NodeIdentity) return unauthenticated;
  if (!users.isAuthEnabled) {
    const isOpen = origin.encrypted !== true || options.allowAnonymous;
    return isOpen || principal instanceof UserPrincipal || isClientCertificate(identity)
      ? unrestrictedUser
      : noCertificate;
  }
  if (principal instanceof UserPrincipal) return principal.resolve(users);
  // Anyone can open a TLS connection, whereas a node accepts plaintext only on loopback or with `insecure`.
  const isPlainV1 = origin.protocolVersion === 1 && origin.encrypted !== true;
  const name = isPlainV1 ? options.v1User : getCertificateUser(identity);
  if (name === "") return unauthenticated;
  const found = new UserPrincipal(name);
  origin.principal = found;
  return found.resolve(users);
}

/** Whether the certificate is signed by a trusted CA and is not a node certificate. */
function isClientCertificate(identity: PeerIdentity | undefined): boolean {
  if (identity === undefined || !identity.authorized) return false;
  return (
    getCertificateNodeIds(identity).length === 0 &&
    !identity.subjectAltNames.includes(`DNS:${anyNodeName}`)
  );
}

/** Returns the common name of a client certificate, or "" unless it has exactly one. */
export function getCertificateUser(identity: PeerIdentity | undefined): string {
  if (!isClientCertificate(identity)) return "";
  const names = identity!.subject.split("\n").filter((line) => line.startsWith("CN="));
  return names.length === 1 ? names[0]!.slice(3) : "";
}
