import { once } from "node:events";
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { createServer, type IncomingMessage, type Server, type ServerResponse } from "node:http";
import { createServer as createTlsServer } from "node:https";
import type { AddressInfo } from "node:net";
import { extname } from "node:path";
import { getErrorMessage } from "../../../lib/errors.js";
import { resolvePackageFile } from "../../../lib/version.js";
import { rejectCrossSite, rejectUnknownHost } from "../../../rpc/http/crossSite.js";
import { HttpError } from "../../../rpc/http/httpError.js";
import type { TlsFiles } from "../../../rpc/index.js";
import { RpcError, RpcStatus } from "../../../rpc/status.js";
import { identifyCaller, type HttpAuthConfig, type HttpCaller } from "./httpAuth.js";
import { limitConnections } from "./limitConnections.js";
import { platform } from "../../../lib/platform.js";

/** Handles requests for one path. A string result is sent as plain text, anything else as JSON. */
export type Handler = (query: URLSearchParams, visitor: HttpCaller) => unknown;

export interface AdminServerConfig extends HttpAuthConfig {
  /** Health checks by path. They require no authentication, so that load balancers can use them. */
  readonly health: Readonly<Record<string, () => string | Promise<string>>>;
  /** Request handlers by path. */
  readonly routes: Readonly<Record<string, Handler>>;
  /** Calls `send` for each new event. Returns a function that unsubscribes. */
  readonly subscribe: (visitor: HttpCaller, send: (event: unknown) => void) => () => void;
  /** Null for plain HTTP. */
  readonly tls: TlsFiles | null;
  readonly onError: (error: unknown) => void;
}

const maxConnections = 256;
const maxRequestMs = 10_000;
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
  "X-Content-Type-Options": "nosniff",
};

const httpStatuses = new Map<RpcStatus, number>([
  [RpcStatus.INVALID_ARGUMENT, 400],
  // The caller has passed HTTP authentication, so asking for a password would not help.
  [RpcStatus.UNAUTHENTICATED, 403],
  [RpcStatus.PERMISSION_DENIED, 403],
  [RpcStatus.RESOURCE_EXHAUSTED, 429],
  [RpcStatus.CANCELLED, 499],
  [RpcStatus.UNAVAILABLE, 503],
]);

/** Read-only HTTP server for the admin UI, the JSON API and Prometheus. */
export class AdminServer {
  readonly #config: AdminServerConfig;
  readonly #files = loadUiAssets();
  readonly #server: Server;

  private constructor(config: AdminServerConfig) {
    this.#config = config;
    const { tls } = config;
    const handle = (request: IncomingMessage, response: ServerResponse): void =>
      void this.#handle(request, response);
    if (tls === null) this.#server = createServer(handle);
    else {
      let credentials = tls.load();
      const options = {
        minVersion: "TLSv1.3",
        requestCert: true,
        rejectUnauthorized: false,
      } as const;
      const server = createTlsServer({ ...options, ...credentials }, handle);
      // Reload the certificate on each new connection. If the new files are invalid, keep the current one.
      server.on("connection", () => {
        try {
          const newest = tls.load();
          if (newest !== credentials) server.setSecureContext({ ...options, ...newest });
          credentials = newest;
        } catch (error) {
          config.onError(error);
        }
      });
      this.#server = server;
    }
    limitConnections(this.#server, Math.min(maxConnections, platform.maxOpenFiles() / 8));
    this.#server.requestTimeout = maxRequestMs;
    this.#server.headersTimeout = maxRequestMs;
  }

  /** @throws Error if the address is in use. */
  static async start(config: AdminServerConfig, host: string, port: number): Promise<AdminServer> {
    const admin = new AdminServer(config);
    const server = admin.#server;
    await once(server.listen({ host, port }), "listening");
    server.on("error", config.onError);
    // The admin server alone must not keep the process alive.
    server.unref();
    return admin;
  }

  get port(): number {
    return (this.#server.address() as AddressInfo).port;
  }

  stop(): Promise<void> {
    return new Promise((resolve) => {
      this.#server.close(() => resolve());
      this.#server.closeAllConnections();
    });
  }

  async #handle(request: IncomingMessage, response: ServerResponse): Promise<void> {
    response.on("error", () => {});
    try {
      await this.#route(request, response);
    } catch (error) {
      const { status, text } = toHttpError(error);
      if (status === 500) this.#config.onError(error);
      if (status === 401) response.setHeader("WWW-Authenticate", 'Basic realm="mprpc"');
      const isApi = request.url?.startsWith("/api/") === true;
      send(response, status, isApi ? { error: text } : `${text}\n`);
    }
  }

  async #route(request: IncomingMessage, response: ServerResponse): Promise<void> {
    if (request.method !== "GET" && request.method !== "HEAD")
      throw new HttpError(405, "the admin API is read-only: use GET");
    const path = (request.url ?? "").replace(/^\/+/, "");
    const { pathname, searchParams } = new URL(`http://localhost/${path}`);
    const { health, routes, hostNames } = this.#config;
    if (Object.hasOwn(health, pathname))
      return send(response, 200, `${await health[pathname]!()}\n`);
    rejectUnknownHost(request.headers, hostNames());
    rejectCrossSite(request.headers);
    const visitor = await identifyCaller(request, response, this.#config);
    if (visitor.statusDetail === null)
      throw new HttpError(401, visitor.user.rejection?.message ?? "authentication required");
    if (pathname === "/api/events") return this.#stream(visitor, response);
    if (Object.hasOwn(routes, pathname))
      return send(response, 200, await routes[pathname]!(searchParams, visitor));
    const file = this.#files.get(pathname === "/" ? "/index.html" : pathname);
    if (file === undefined) throw new HttpError(404, `not found: ${pathname}`);
    response.writeHead(200, { ...headers, "Content-Type": file.type }).end(file.bytes);
  }

  #stream(visitor: HttpCaller, response: ServerResponse): void {
    // If the client disconnected during authentication, "close" has already fired and the subscription would leak.
    if (response.destroyed) return;
    response.writeHead(200, { ...headers, "Content-Type": "text/event-stream" });
    const stop = this.#config.subscribe(visitor, (event) => {
      if (visitor.statusDetail === null) response.end();
      // Drop the event under backpressure; the next one supersedes it.
      else if (!response.writableNeedDrain) response.write(`data: ${JSON.stringify(event)}\n\n`);
    });
    response.on("close", stop);
  }
}

function send(response: ServerResponse, status: number, body: unknown): void {
  const isText = typeof body === "string";
  const type = isText ? "text/plain; charset=utf-8" : "application/json";
  response.writeHead(status, { ...headers, "Content-Type": type });
  response.end(isText ? body : JSON.stringify(body));
}

function toHttpError(error: unknown): { status: number; text: string } {
  if (error instanceof HttpError) return { status: error.status, text: error.message };
  const status = error instanceof RpcError ? httpStatuses.get(error.status) : undefined;
  if (status !== undefined) return { status, text: getErrorMessage(error) };
  return { status: 500, text: `internal error: ${getErrorMessage(error)}` };
}

/** Loads the built UI assets, keyed by URL path. Returns none if the UI has not been built. */
function loadUiAssets(): Map<string, { readonly type: string; readonly bytes: Buffer }> {
  const directory = resolvePackageFile("dist/ui/");
  const names = existsSync(directory) ? readdirSync(directory) : [];
  return new Map(
    names
      .filter((name) => extname(name) in types)
      .map((name) => [
        `/${name}`,
        { type: types[extname(name)]!, bytes: readFileSync(new URL(name, directory)) },
      ]),
  );
}
