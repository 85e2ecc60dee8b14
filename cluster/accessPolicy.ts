import { noBytes } from "../lib/bytes.js";
import { NodeIdentity } from "../raft/handshake/nodeHandshake.js";
import type { CallerClassifier } from "../rpc/index.js";
import type { CallOrigin, MprpcController } from "../rpc/mprpcController.js";
import type { PeerIdentity, Principal } from "../rpc/peerIdentity.js";
import { anyNodeName, getCertificateNodeIds } from "../rpc/tls/tlsDirectory.js";
import type { ClientAccess } from "./options.js";
import { RequestError } from "./requestError.js";

/**
 * How much of a node's status a client may see, on any port:
 *
 * - `brief`: the node's ID and role.
 * - `full`: also sizes and counts, which leak information about all data.
 * - `admin`: also the addresses and names of clients.
 */
export type StatusDetail = "brief" | "full" | "admin";

/** Whoever is at the other end of a connection. */
export interface Caller {
  /** Empty for an anonymous client. */
  readonly name: string;
  readonly statusDetail: StatusDetail;
  /** If set, every request from this client is rejected with this error. */
  readonly rejection: RequestError | null;
}

export type LoginCall = Pick<MprpcController, "peer" | "notifyOnCancel">;

/** Decides who may use a node's administrative services. Users, if there are any, belong to the state machine. */
export interface AccessPolicy {
  /** True if no decision depends on the state machine. Administration then works even if the state machine is stuck. */
  readonly isStatic?: boolean;
  /** Whether clients must be known users. */
  readonly isAuthEnabled: boolean;
  getUserForOrigin(origin: CallOrigin): Caller;
  /** Like `getUserForOrigin`, but does not wait to learn whether there are users, so that a loading node can be diagnosed. */
  getUserForStatus(origin: CallOrigin): Caller;
  /** Returns null if the caller is an administrator. */
  authorizeAdmin(method: string, controller: MprpcController): RequestError | null;
  /** Resolves to null if the user name or the password is wrong. */
  login(name: string, password: string, call: LoginCall): Promise<Principal | null>;
  /** Identifies the caller to the leader. */
  getCredential(controller: MprpcController): Uint8Array;
  /** Returns the user of a call that another node has forwarded. */
  decodeCredential(credential: Uint8Array): Principal | undefined;
}

export const wrongLoginText = "wrong user or password";

const administrator: Caller = { name: "", statusDetail: "admin", rejection: null };
const unauthenticated: Caller = {
  name: "",
  statusDetail: "brief",
  rejection: RequestError.of(
    "unauthenticated",
    "authentication required: connect with the cluster's secret or a client certificate",
  ),
};

/** The policy of a state machine without users: members and the clients that pass `isTrusted` are administrators. */
export function createPolicyWithoutUsers(clientAccess: ClientAccess): AccessPolicy {
  const getUser = (origin: CallOrigin): Caller => {
    const { principal } = origin;
    const isAdmin =
      principal instanceof NodeIdentity ? principal.isMember : isTrusted(origin, clientAccess);
    if (isAdmin) return administrator;
    const text = describeBadCertificate(origin.identity);
    return text === undefined
      ? unauthenticated
      : { ...unauthenticated, rejection: RequestError.of("unauthenticated", text) };
  };
  return {
    isStatic: true,
    isAuthEnabled: false,
    getUserForOrigin: getUser,
    getUserForStatus: getUser,
    authorizeAdmin: (_, { origin }) => getUser(origin).rejection,
    login: async () => null,
    getCredential: () => noBytes,
    decodeCredential: () => undefined,
  };
}

/** Whether a client has full access while access control is disabled. Plaintext is accepted only on loopback or if `clientAccess` allows it. */
export function isTrusted(
  { encrypted, identity }: CallOrigin,
  clientAccess: ClientAccess,
): boolean {
  const isAnonymousAllowed = clientAccess !== "authenticated";
  return encrypted !== true || isAnonymousAllowed || isClientCertificate(identity);
}

/** Returns undefined if the certificate is valid, or if the client sent none. */
export function describeBadCertificate(identity: PeerIdentity | undefined): string | undefined {
  const reason = identity?.authorizationError;
  if (reason === undefined) return undefined;
  return `the client certificate is not trusted (${reason}): get a new one from the CA that this port trusts`;
}

/** Whether the certificate is signed by a trusted CA and is not a node certificate. */
export function isClientCertificate(identity: PeerIdentity | undefined): boolean {
  if (identity === undefined || !identity.authorized) return false;
  return (
    getCertificateNodeIds(identity).length === 0 &&
    !identity.subjectAltNames.includes(`DNS:${anyNodeName}`)
  );
}

/** Classifies the callers on the RPC port, whose credentials belong to the connection. */
export function createCallerClassifier(
  access: Pick<AccessPolicy, "getUserForOrigin">,
): CallerClassifier {
  return ({ origin }) => {
    const { principal } = origin;
    // Accept any peer that the handshake has admitted, because this node's member list may not include it yet.
    if (principal instanceof NodeIdentity && principal.isAdmitted) return null;
    return access.getUserForOrigin(origin).rejection;
  };
}
