import { isIP } from "node:net";
import { abbreviate, HttpError } from "./httpError.js";
import type { HeaderList } from "./transport.js";

export interface SiteHeaders {
  readonly host?: string | undefined;
  readonly origin?: string | undefined;
  readonly "sec-fetch-site"?: string | undefined;
  readonly "sec-fetch-mode"?: string | undefined;
}

/** Pages without data, whose `Origin` is not checked. Browsers send it for a script, and a proxy's differs from `Host`. */
export const staticPages = new WeakSet<object>();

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
    throw new HttpError(421, `unknown host name "${abbreviate(name)}": use the IP address`);
}

/** Browsers cache the result of a preflight request for this long. Chromium allows no more. */
const preflightMaxAgeSeconds = 7200;

/** Returns true for `*`, and for an origin as browsers send it: no path, and no port if it is the default. */
export function isValidOrigin(origin: string): boolean {
  if (origin === "*") return true;
  if (!URL.canParse(origin) || origin.includes("*")) return false;
  const { protocol, host } = new URL(origin);
  return host !== "" && origin === `${protocol}//${host}`;
}

/** Returns the response headers with those that let a page at `origin`, which may be `*`, read all of the response. */
export function addCorsHeaders(headers: HeaderList, origin: string): HeaderList {
  const names = new Set(headers.filter((name, at) => at % 2 === 0 && !name.startsWith(":")));
  const cors = [...headers, "access-control-allow-origin", origin, "vary", "origin"];
  if (names.size > 0) cors.push("access-control-expose-headers", [...names].join(", "));
  if (origin !== "*") cors.push("access-control-allow-credentials", "true");
  return cors;
}

/** Returns the response to the preflight request of an allowed origin, which may send any headers as metadata. */
export function createPreflightHeaders(requestedHeaders: string | undefined): HeaderList {
  const headers = [":status", "204", "access-control-allow-methods", "GET, POST"];
  if (requestedHeaders) headers.push("access-control-allow-headers", requestedHeaders);
  return [...headers, "access-control-max-age", String(preflightMaxAgeSeconds)];
}
