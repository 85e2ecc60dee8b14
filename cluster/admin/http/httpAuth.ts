import type { IncomingMessage, ServerResponse } from "node:http";
import { TLSSocket } from "node:tls";
import { isLoopback } from "../../../lib/address.js";
import { peerIdentity, type Principal } from "../../../rpc/peerIdentity.js";
import { HttpError } from "../../../rpc/http/httpError.js";
import { MprpcController, type CallOrigin } from "../../../rpc/mprpcController.js";
import {
  wrongLoginText,
  type AccessPolicy,
  type Caller,
  type StatusDetail,
} from "../../accessPolicy.js";

export interface HttpAuthConfig {
  readonly access: AccessPolicy;
  /** Returns the host names of the cluster members. */
  readonly hostNames: () => ReadonlySet<string>;
  /** Whether the node's RPC port requires a client certificate or a login. */
  readonly isProtected: boolean;
}

/** The sender of an HTTP request. Permissions are evaluated on every access, so changes apply to open streams. */
export interface HttpCaller {
  readonly user: Caller;
  /** For calls to the server. Canceled when the response is complete or the client disconnects. */
  readonly controller: MprpcController;
  /** Null if the client must authenticate first. */
  readonly statusDetail: StatusDetail | null;
}

/** Guards a response that is derived from the full status of the nodes. @throws HttpError */
export function requireFullStatus(statusDetail: StatusDetail | null): void {
  if (statusDetail !== "full" && statusDetail !== "admin")
    throw new HttpError(403, "the detailed status requires read permission for all keys");
}

/** Authenticates a request by client certificate or HTTP Basic credentials. */
export async function identifyCaller(
  request: IncomingMessage,
  response: ServerResponse,
  config: HttpAuthConfig,
): Promise<HttpCaller> {
  const { socket, headers } = request;
  const { access } = config;
  const peer = `${socket.remoteAddress ?? "?"}:${socket.remotePort ?? 0}`;
  const isEncrypted = socket instanceof TLSSocket;
  const isLocal = isLoopback(socket.remoteAddress ?? "");
  const controller = new MprpcController();
  response.on("close", () => controller.startCancel());
  const origin: CallOrigin = {
    protocolVersion: 2,
    peer,
    // Plain HTTP on loopback must not grant more access than the RPC port does.
    encrypted: isEncrypted || config.isProtected,
    identity: isEncrypted ? peerIdentity(socket) : undefined,
    principal: await authenticateBasic(headers.authorization, access, peer),
  };
  controller.origin = origin;
  return {
    controller,
    get user() {
      return access.getUserForOrigin(origin);
    },
    get statusDetail() {
      const user = access.getUserForStatus(origin);
      if (user.rejection === null) return user.statusDetail;
      // Until users exist, a local browser has no way to authenticate: loopback is served without TLS.
      return isLocal && !access.isAuthEnabled ? "full" : null;
    },
  };
}

/** Returns undefined if there are no Basic credentials. @throws HttpError if they are wrong. */
export async function authenticateBasic(
  authorization: string | undefined,
  access: HttpAuthConfig["access"],
  peer: string,
): Promise<Principal | undefined> {
  const [, encoded] = /^Basic ([A-Za-z0-9+/=]+)$/i.exec(authorization ?? "") ?? [];
  if (encoded === undefined || !access.isAuthEnabled) return undefined;
  const [, name = "", password = ""] =
    /^([^:]*):([^]*)$/.exec(Buffer.from(encoded, "base64").toString()) ?? [];
  const principal = await access.login(name, password, peer);
  if (principal !== null) return principal;
  throw new HttpError(401, wrongLoginText);
}
