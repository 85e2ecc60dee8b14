import { isIP } from "node:net";
import { HttpError } from "./httpError.js";

export interface SiteHeaders {
  readonly host?: string | undefined;
  readonly origin?: string | undefined;
  readonly "sec-fetch-site"?: string | undefined;
  readonly "sec-fetch-mode"?: string | undefined;
}

/**
 * Rejects cross-site requests. Without this check, any web site could use the operator's browser to reach addresses on
 * loopback or a private network. @throws HttpError
 */
export function rejectCrossSite(headers: SiteHeaders): void {
  const { host = "", origin, "sec-fetch-site": site, "sec-fetch-mode": mode } = headers;
  const isFromHere = site === undefined || site === "same-origin" || site === "none";
  // Cross-site navigation is safe, because the linking site can't read the response. A form also sends its origin.
  if (!isFromHere && mode !== "navigate")
    throw new HttpError(403, "cross-site requests are not allowed");
  if (origin !== undefined && origin.replace(/^https?:\/\//, "") !== host)
    throw new HttpError(403, "cross-site requests are not allowed");
}

/**
 * Guards against DNS rebinding, in which a web site points its own name at this server to pass as same-origin. Accepts
 * only IP addresses, `localhost` and `hostNames`. @throws HttpError
 */
export function rejectUnknownHost(
  { host = "" }: SiteHeaders,
  hostNames: ReadonlySet<string>,
): void {
  const name = host
    .replace(/:\d+$/, "")
    .replace(/^\[(.*)\]$/, "$1")
    .toLowerCase();
  if (isIP(name) === 0 && name !== "localhost" && !hostNames.has(name))
    throw new HttpError(421, `unknown host name "${name}": use the IP address`);
}
