import type { IncomingMessage } from "node:http";
import { isIP } from "node:net";
import { TLSSocket } from "node:tls";
import { isLoopback } from "../../lib/loopback.js";
import { peerIdentity, type Principal } from "../../rpc/api/peerIdentity.js";
import type { CallOrigin } from "../../rpc/mprpcController.js";
import { wrongLoginText, type AccessControl } from "../access/accessControl.js";
import type { User } from "../access/users.js";

/** An HTTP error that is sent to the client in place of the answer it asked for. */
export class HttpProblem extends Error {
  readonly status: number;

  constructor(status: number, text: string) {
    super(text);
    this.status = status;
  }
}

export interface GateConfig {
  readonly access: Pick<AccessControl, "users" | "login" | "userOfOrigin" | "loginRefused">;
  /** The host names of the members. */
  readonly hostNames: () => ReadonlySet<string>;
  /** Whether clients of the node's other port must show a certificate or log in. */
  readonly isProtected: boolean;
}

/** Who sends a request, and from where. The rights are always the current ones, even during a stream. */
export interface Visitor {
  readonly user: User;
  /** Whether the visitor may see how the cluster is, but not necessarily any key. */
  readonly mayLook: boolean;
  readonly isLocal: boolean;
}

/**
 * Keeps other web sites away from the admin page. A browser that shows another site also sends that site's requests to
 * addresses that only this machine can reach. @throws HttpProblem
 */
export function refuseOtherSites(request: IncomingMessage, hostNames: ReadonlySet<string>): void {
  const { host = "", origin, "sec-fetch-site": site, "sec-fetch-mode": mode } = request.headers;
  // An attacker's own host name may lead to this address (DNS rebinding). An IP address can't be redirected.
  const name = hostNameOf(host);
  if (isIP(name) === 0 && name !== "localhost" && !hostNames.has(name))
    throw new HttpProblem(
      421,
      `this page has no host name "${name}": use the IP address, or a name from the list of the nodes`,
    );
  const isFromHere = site === undefined || site === "same-origin" || site === "none";
  // Following a link shows the page, and tells the other site nothing.
  if (!isFromHere && mode !== "navigate")
    throw new HttpProblem(403, "requests of other web sites are refused");
  if (origin !== undefined && origin.replace(/^https?:\/\//, "") !== host)
    throw new HttpProblem(403, "requests of other web sites are refused");
}

function hostNameOf(host: string): string {
  return host
    .replace(/:\d+$/, "")
    .replace(/^\[(.*)\]$/, "$1")
    .toLowerCase();
}

/** Finds out which user of the store a request comes from. */
export async function visitorOf(request: IncomingMessage, config: GateConfig): Promise<Visitor> {
  const { socket, headers } = request;
  const { access } = config;
  const peer = `${socket.remoteAddress ?? "?"}:${socket.remotePort ?? 0}`;
  const isEncrypted = socket instanceof TLSSocket;
  const isLocal = isLoopback(socket.remoteAddress ?? "");
  const origin: CallOrigin = {
    revision: 2,
    peer,
    // Without TLS, a page on loopback must not show more than the node's other port.
    encrypted: isEncrypted || config.isProtected,
    identity: isEncrypted ? peerIdentity(socket) : undefined,
    principal: await principalOf(headers.authorization, access, peer),
  };
  return {
    isLocal,
    get user() {
      return access.userOfOrigin(origin);
    },
    get mayLook() {
      return access.userOfOrigin(origin).refusal === null || (isLocal && !access.users.areInForce);
    },
  };
}

async function principalOf(
  authorization: string | undefined,
  access: GateConfig["access"],
  peer: string,
): Promise<Principal | undefined> {
  const [, encoded] = /^Basic ([A-Za-z0-9+/=]+)$/i.exec(authorization ?? "") ?? [];
  if (encoded === undefined || !access.users.areInForce) return undefined;
  const [, name = "", password = ""] =
    /^([^:]*):([^]*)$/.exec(Buffer.from(encoded, "base64").toString()) ?? [];
  const principal = await access.login(name, password, peer);
  if (principal !== null) return principal;
  access.loginRefused(name, peer);
  throw new HttpProblem(401, wrongLoginText);
}
