import { equalBytes } from "../../lib/bytes.js";
import { NodeIdentity } from "../../raft/transport/nodeHandshake.js";
import type { PeerIdentity, Principal } from "../../rpc/api/peerIdentity.js";
import { RpcStatus } from "../../rpc/api/status.js";
import type { CallOrigin } from "../../rpc/mprpcController.js";
import { anyNodeName, nodeIdsIn } from "../../rpc/tls/tlsFolder.js";
import { everybody, refusedClient, type User, type Users } from "./users.js";

const help = "see docs/guides/security.md";
const stranger = refusedClient(
  RpcStatus.UNAUTHENTICATED,
  `this store has users: log in, or connect with a user's certificate (${help})`,
);
const noCertificate = refusedClient(
  RpcStatus.UNAUTHENTICATED,
  `this store has no users yet: connect with a certificate to make the first one (${help})`,
);
const loginIsGone = refusedClient(RpcStatus.UNAUTHENTICATED, "the login is no longer valid");
const noSuchUser = refusedClient(
  RpcStatus.PERMISSION_DENIED,
  "the certificate names a user that does not exist",
);

/** A client that has shown which user it is. */
export class UserPrincipal implements Principal {
  readonly privileged = false;
  readonly name: string;
  /** The id of the password or token. Null for a certificate, and for revision-1 clients. */
  readonly secretId: Uint8Array | null;
  /** The user in `#users`, which is looked up only once for each change of users. */
  #user = everybody;
  #users: Users | null = null;

  constructor(name: string, secretId: Uint8Array | null = null) {
    this.name = name;
    this.secretId = secretId;
  }

  userIn(users: Users): User {
    if (this.#users === users) return this.#user;
    this.#users = users;
    return (this.#user = this.#find(users));
  }

  #find(users: Users): User {
    const user = users.find(this.name);
    const id = this.secretId;
    if (id === null) return user ?? noSuchUser;
    // The client can log in again, with a new password or token.
    return user?.secrets.some((secret) => equalBytes(secret.id, id)) === true ? user : loginIsGone;
  }
}

/**
 * Who sends the requests of a connection:
 *
 * | connection                                    | no users yet | later                    |
 * | --------------------------------------------- | ------------ | ------------------------ |
 * | has logged in                                 | everybody    | that user                |
 * | with a user's certificate                     | everybody    | the user that it names   |
 * | of revision 1, which can't log in             | as the next  | the user `v1User` |
 * | of another member of the cluster              | everybody    | everybody                |
 * | of a node that is no member                   | nobody       | nobody                   |
 * | anything else without TLS                     | everybody    | nobody                   |
 * | anything else with TLS                        | nobody       | nobody                   |
 *
 * A member sends requests for clients of etcd's API, whose rights it has checked.
 */
export function clientOf(origin: CallOrigin, users: Users, v1User: string): User {
  const { principal, identity } = origin;
  if (principal?.privileged === true) return everybody;
  if (principal instanceof NodeIdentity) return stranger;
  if (!users.areInForce) {
    const isKnown = origin.encrypted !== true || principal instanceof UserPrincipal;
    return isKnown || isOfUser(identity) ? everybody : noCertificate;
  }
  if (principal instanceof UserPrincipal) return principal.userIn(users);
  const name = origin.revision === 1 ? v1User : userNamedIn(identity);
  if (name === "") return stranger;
  const found = new UserPrincipal(name);
  origin.principal = found;
  return found.userIn(users);
}

/** Whether a trusted authority has signed the certificate, and not for a node. */
function isOfUser(identity: PeerIdentity | undefined): boolean {
  if (identity === undefined || !identity.authorized) return false;
  return (
    nodeIdsIn(identity).length === 0 && !identity.subjectAltNames.includes(`DNS:${anyNodeName}`)
  );
}

/** The common name of a user's certificate. Empty when there is none, or more than one. */
export function userNamedIn(identity: PeerIdentity | undefined): string {
  if (!isOfUser(identity)) return "";
  const names = identity!.subject.split("\n").filter((line) => line.startsWith("CN="));
  return names.length === 1 ? names[0]!.slice(3) : "";
}
