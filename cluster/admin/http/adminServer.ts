import { extname } from "node:path";
import { GrpcServer, HttpError, HttpBody, type HttpPage } from "../../../rpc/grpc/index.js";
import { staticPages } from "../../../rpc/http/crossSite.js";
import { RpcProvider, type RpcProviderOptions } from "../../../rpc/rpcProvider.js";
import { RpcError, RpcStatus } from "../../../rpc/status.js";
import type { Address } from "../../../rpc/tcpPort.js";
import type { ServerTlsOptions } from "../../../rpc/tls/tlsOptions.js";
import { uiAssets } from "../gen/uiAssets.js";
import { identifyCaller, type HttpAuthConfig, type HttpCaller, loginAdvice } from "./httpAuth.js";

/** Handles requests for one path. See `HttpPage` for the result. */
export type Handler = (query: URLSearchParams, visitor: HttpCaller) => unknown;

export interface AdminServerConfig extends HttpAuthConfig {
  /** Health checks by path. They require no authentication, so that load balancers can use them. */
  readonly health: Readonly<Record<string, () => string | Promise<string>>>;
  /** Request handlers by path. */
  readonly routes: Readonly<Record<string, Handler>>;
}

const types: Readonly<Record<string, string>> = {
  ".html": "text/html; charset=utf-8",
  ".js": "text/javascript; charset=utf-8",
  ".css": "text/css; charset=utf-8",
  ".txt": "text/plain; charset=utf-8",
};
/** Blocks third-party resources, and prevents stored data from being executed as script (XSS). */
export const contentSecurityPolicy =
  "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; " +
  "frame-ancestors 'none'; base-uri 'none'; form-action 'none'; require-trusted-types-for 'script'";
const headers = {
  "Cache-Control": "no-store",
  "Content-Security-Policy": contentSecurityPolicy,
  "Cross-Origin-Resource-Policy": "same-origin",
  "Referrer-Policy": "no-referrer",
  "X-Accel-Buffering": "no", // Otherwise nginx holds back the event stream.
};

const anonymous = new RpcError(RpcStatus.UNAUTHENTICATED, "authentication required");

/** Where a port for pages listens. */
export interface PageAddress extends Address {
  /** Undefined for plain HTTP. */
  readonly tls: ServerTlsOptions | undefined;
}

/**
 * Opens a port that serves only HTTP pages. The pages authorize each request themselves, so the RPC layer counts all
 * connections as unauthenticated: they share that budget, and are evicted if a client needs their slot.
 * @throws RpcError if the address is in use.
 */
export async function servePages(
  pages: Record<string, HttpPage>,
  { host, port, tls }: PageAddress,
  options: RpcProviderOptions,
): Promise<GrpcServer> {
  const provider = new RpcProvider({ ...options, classifyCaller: () => anonymous });
  const server = new GrpcServer(provider, { tls: tls ?? null, http: { pages }, pagesOnly: true });
  await server.listen(host, port);
  return server;
}

/** The admin UI, its read-only JSON API, and the pages for Prometheus and load balancers. */
export function createAdminPages(config: AdminServerConfig): Record<string, HttpPage> {
  const pages: Record<string, HttpPage> = {};
  const add = (path: string, page: HttpPage): void => {
    pages[path] = (query, controller, fields) => {
      controller.replyMetadata = headers;
      return page(query, controller, fields);
    };
  };
  const addGuarded = (path: string, handle: Handler): void =>
    add(path, async (query, controller, fields) => {
      const caller = await identifyCaller({ path, controller, host: fields[":authority"] }, config);
      try {
        return await handle(query, caller);
      } catch (error) {
        const isAnonymous = error instanceof RpcError && error.status === RpcStatus.UNAUTHENTICATED;
        if (!isAnonymous) throw error;
        throw new HttpError(403, config.secret === undefined ? error.message : loginAdvice);
      }
    });
  for (const [path, check] of Object.entries(config.health))
    add(path, async () => `${await check()}\n`);
  for (const [path, handle] of Object.entries(config.routes)) addGuarded(path, handle);
  // With a secret, the UI's files need no login: a login link has its token in the URL fragment, which only the loaded
  // UI can read.
  const addAsset = config.secret === undefined ? addGuarded : add;
  for (const [name, text] of Object.entries(uiAssets)) {
    const body = new HttpBody(types[extname(name)]!, Buffer.from(text));
    const path = name === "index.html" ? "/" : `/${name}`;
    addAsset(path, () => body);
    staticPages.add(pages[path]!);
  }
  return pages;
}
