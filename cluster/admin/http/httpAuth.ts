import { getPeerHost, isLoopback } from "../../../lib/address.js";
import { rejectUnknownHost } from "../../../rpc/http/crossSite.js";
import { HttpError } from "../../../rpc/http/httpError.js";
import type { MprpcController, CallOrigin } from "../../../rpc/mprpcController.js";
import { type Principal, type PeerIdentity } from "../../../rpc/peerIdentity.js";
import type { SharedSecret } from "../../../rpc/tls/sharedSecret.js";
import {
  wrongLoginText,
  type AccessPolicy,
  type Caller,
  type StatusDetail,
} from "../../accessPolicy.js";
import { isValidAdminToken } from "./adminTokens.js";

export interface HttpAuthConfig {
  readonly access: AccessPolicy;
  /** Returns the host names of the cluster members. */
  readonly hostNames: () => ReadonlySet<string>;
  /** Whether the node's RPC port requires a client certificate or a login. */
  readonly isProtected: boolean;
  /** The shared secret, and the identity of its holders. */
  readonly secret: { readonly value: SharedSecret; readonly identity: PeerIdentity } | undefined;
  /**
   * Signs the login links of a node with neither a secret nor certificates. Its RPC port serves any local process, but
   * a GET needs no such process: a link preview or a proxy sends one for anybody. A token counts only until an
   * administrator exists, and identifies no user.
   */
  readonly generatedSecret: string | undefined;
}

interface PageRequest {
  readonly path: string;
  readonly host: string | undefined;
  readonly controller: MprpcController;
}

export const loginAdvice = 'to log in, open the link that "npx mprpc-raft admin link" prints';
const tunnelAdvice =
  'from another machine, scrape /metrics over HTTPS, and open the admin UI through a tunnel such as "ssh -L" or "kubectl port-forward"';
const basicChallenge = ["www-authenticate", 'Basic realm="mprpc"'];

/** The sender of an HTTP request. Permissions are evaluated on every access, so changes apply to open streams. */
export interface HttpCaller {
  readonly user: Caller;
  /** For calls to the server. Canceled when the client disconnects. */
  readonly controller: MprpcController;
  /** Null if the client must authenticate first. */
  readonly statusDetail: StatusDetail | null;
  /** Whether the client may see no data, because it has no valid token for `HttpAuthConfig.generatedSecret`. */
  readonly needsLink: boolean;
}

/** Guards a response that is derived from the full status of the nodes. @throws HttpError */
export function requireFullStatus(statusDetail: StatusDetail | null): void {
  if (statusDetail !== "full" && statusDetail !== "admin")
    throw new HttpError(403, "the detailed status requires read permission for all keys");
}

/** Authenticates a request by token, client certificate or HTTP Basic credentials. @throws HttpError */
export async function identifyCaller(
  { path, host, controller }: PageRequest,
  config: HttpAuthConfig,
): Promise<HttpCaller> {
  const { access, secret, generatedSecret } = config;
  const isLocal = isLoopback(getPeerHost(controller.peer));
  if (secret !== undefined && !isLocal) {
    // Prometheus can verify the server certificate that is derived from the secret. A remote browser can't, and might
    // send its credentials to an impostor, so it has to use a tunnel.
    const needsLogin = access.getUserForStatus(controller.origin).rejection !== null;
    if (controller.origin.encrypted !== true || (needsLogin && path !== "/metrics"))
      throw new HttpError(403, tunnelAdvice);
  }
  const token = /^Bearer (.*)/i.exec(controller.metadata.get("authorization") ?? "")?.[1] ?? null;
  const hasToken = token !== null && secret !== undefined;
  const isTokenInvalid = (): boolean => hasToken && !isValidAdminToken(token, secret.value, path);
  if (isTokenInvalid())
    throw new HttpError(401, `the token is invalid or has expired: ${loginAdvice}`);
  // A browser sends certificates and Basic credentials automatically, even for an attacker's page that uses DNS
  // rebinding. Without a token, the Host header must therefore be a known name.
  if (!hasToken) rejectUnknownHost({ host }, config.hostNames());
  const origin: CallOrigin = {
    ...controller.origin,
    // Plain HTTP on loopback must not grant more access than the RPC port does.
    encrypted: controller.origin.encrypted === true || config.isProtected,
    identity: hasToken ? secret.identity : controller.origin.identity,
    principal: await authenticateBasic(controller, access),
  };
  controller.origin = origin;
  const caller: HttpCaller = {
    controller,
    get user() {
      return access.getUserForOrigin(origin);
    },
    get needsLink() {
      if (generatedSecret === undefined || access.isAuthEnabled) return false;
      return token === null || !isValidAdminToken(token, generatedSecret, path);
    },
    get statusDetail() {
      if (isTokenInvalid()) return null;
      if (caller.needsLink) return "full";
      const user = access.getUserForStatus(origin);
      if (user.rejection === null) return user.statusDetail;
      // Without access control, a local browser has no way to authenticate: loopback is served without TLS.
      return isLocal && !access.isAuthEnabled ? "full" : null;
    },
  };
  if (caller.statusDetail !== null) return caller;
  if (secret !== undefined && !access.isAuthEnabled) throw new HttpError(401, loginAdvice);
  throw new HttpError(
    401,
    caller.user.rejection?.message ?? "authentication required",
    basicChallenge,
  );
}

/** Returns undefined if there are no Basic credentials. @throws HttpError if they are wrong. */
export async function authenticateBasic(
  controller: MprpcController,
  access: HttpAuthConfig["access"],
): Promise<Principal | undefined> {
  const [, encoded] =
    /^Basic ([A-Za-z0-9+/=]+)$/i.exec(controller.metadata.get("authorization") ?? "") ?? [];
  if (encoded === undefined || !access.isAuthEnabled) return undefined;
  const [, name = "", password = ""] =
    /^([^:]*):([^]*)$/.exec(Buffer.from(encoded, "base64").toString()) ?? [];
  const principal = await access.login(name, password, controller);
  if (principal !== null) return principal;
  throw new HttpError(401, wrongLoginText, basicChallenge);
}
