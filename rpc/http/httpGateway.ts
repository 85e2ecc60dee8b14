import { asError } from "../../lib/errors.js";
import { checkOptionNames } from "../../lib/optionNames.js";
import { explainMissingSchema } from "../service.js";
import { RpcError, RpcStatus } from "../status.js";
import { scheduler } from "../connection/threadScheduler.js";
import { ignored } from "../grpc/grpcCall.js";
import type { HeaderList, Http2Stream, Http2StreamOwner } from "../grpc/transport.js";
import type { MprpcController } from "../mprpcController.js";
import { ByteWriter } from "../byteWriter.js";
import type { SharedLimits } from "../server/admission.js";
import type { ProviderContext } from "../server/callRunner.js";
import { ConnectDialect } from "./connectDialect.js";
import {
  addCorsHeaders,
  createPreflightHeaders,
  isValidOrigin,
  rejectCrossSite,
  rejectUnknownHost,
} from "./crossSite.js";
import { jsonHeaders, toPairs } from "./dialect.js";
import { DrainingStream } from "./drainingStream.js";
import { formatError, GatewayDialect } from "./gatewayDialect.js";
import { HttpError, httpStatuses } from "./httpError.js";
import { findMessageTypes } from "./protoJson.js";
import {
  TranslatedCall,
  type CallHost,
  type HttpRequest,
  type TranslatedCallOwner,
} from "./translatedCall.js";

interface Request extends HttpRequest {
  /** The headers by name. */
  readonly fields: Readonly<Record<string, string>>;
}

/** Pending requests for pages, per connection. */
const maxPendingPages = 16;

/**
 * Handles GET requests for one path. A string result is sent as plain text, anything else as JSON. An `HttpError` is
 * sent as plain text. `controller` has the client's origin and headers, and is canceled if the client disconnects.
 */
export type HttpPage = (query: URLSearchParams, controller: MprpcController) => unknown;

/** How a `GrpcServer` handles Connect, JSON and plain HTTP requests. */
export interface HttpOptions {
  /**
   * The origins whose web pages may call the server (CORS), such as `https://app.example.com`, or `*` for all. By
   * default, cross-site requests are rejected.
   */
  readonly allowedOrigins?: readonly string[];
  /** Rejects Connect requests in JSON that have unknown fields or enum names. By default, these are ignored. */
  readonly rejectUnknownFields?: boolean;
  /**
   * Additional URL paths of generated methods, as in `{ "/v1/buy": "shop.Shop/Buy" }`. They follow the conventions of
   * grpc-gateway instead of the Connect protocol.
   */
  readonly routes?: Readonly<Record<string, string>>;
  /** Handlers by URL path. Interceptors do not apply to them. */
  readonly pages?: Readonly<Record<string, HttpPage>>;
}

/** Validated `HttpOptions`. */
export class HttpSettings {
  readonly allowedOrigins: ReadonlySet<string>;
  readonly rejectUnknownFields: boolean;
  readonly routes: ReadonlyMap<string, string>;
  readonly pages: ReadonlyMap<string, HttpPage>;

  /** @throws TypeError for an unknown option, RangeError for an invalid origin. */
  constructor(options: HttpOptions = {}) {
    checkOptionNames("http", options, {
      allowedOrigins: true,
      rejectUnknownFields: true,
      routes: true,
      pages: true,
    });
    this.allowedOrigins = new Set(options.allowedOrigins);
    this.rejectUnknownFields = options.rejectUnknownFields ?? false;
    this.routes = new Map(Object.entries(options.routes ?? {}));
    this.pages = new Map(Object.entries(options.pages ?? {}));
    const invalid = [...this.allowedOrigins].find((origin) => !isValidOrigin(origin));
    if (invalid !== undefined)
      throw new RangeError(
        `allowedOrigins has "${invalid}"; it must list origins like https://app.example.com, without a path`,
      );
  }
}

/**
 * Serves the requests of one connection that are not gRPC. A POST request is translated into a gRPC call, so it is
 * authenticated, limited and canceled in the same way.
 */
export class HttpGateway implements TranslatedCallOwner {
  readonly host: CallHost;
  readonly limits: SharedLimits;
  readonly #settings: HttpSettings;
  readonly #provider: ProviderContext;
  readonly #peer: string;
  /** The calls with replies that have not been translated yet. */
  readonly #backlogs = new Map<
    TranslatedCall,
    { bytes: number; readonly callbacks: (() => void)[] }
  >();
  #backlogBytes = 0;
  #pendingPages = 0;

  /** @param peer the client's address and port. */
  constructor(settings: HttpSettings, host: CallHost, provider: ProviderContext, peer: string) {
    this.#settings = settings;
    this.host = host;
    this.limits = provider.limits;
    this.#provider = provider;
    this.#peer = peer;
  }

  /** See `Http2Connection.outputFull`. */
  get outputFull(): boolean {
    const { maxOutputBytes } = this.#provider.options;
    if (this.#backlogBytes <= maxOutputBytes) return false;
    // The transport limits the number of unread responses, because it buffers a part of each.
    let bytes = 0;
    for (const [call, backlog] of this.#backlogs) if (!call.isUnread) bytes += backlog.bytes;
    return bytes > maxOutputBytes;
  }

  /** Calls `callback` once the current replies have been passed to the transport. */
  afterReplies(callback: () => void): void {
    let pending = this.#backlogs.size + 1;
    const countDown = (): void => {
      if (--pending === 0) callback();
    };
    for (const { callbacks } of this.#backlogs.values()) callbacks.push(countDown);
    countDown();
  }

  addBacklog(call: TranslatedCall, bytes: number): void {
    const wasFull = this.outputFull;
    const backlog = this.#backlogs.get(call) ?? { bytes: 0, callbacks: [] };
    backlog.bytes += bytes;
    this.#backlogBytes += bytes;
    if (backlog.bytes > 0) this.#backlogs.set(call, backlog);
    else this.#backlogs.delete(call);
    // Deferred, because they may send more.
    if (backlog.bytes === 0) for (const callback of backlog.callbacks) queueMicrotask(callback);
    if (wasFull && !this.outputFull) queueMicrotask(() => this.host.onDrain());
  }

  report(error: unknown): void {
    this.#provider.onError(asError(error), { peer: this.#peer, method: "" });
  }

  /** @param controller has been authenticated from `headers`. */
  onRequest(
    stream: Http2Stream,
    headers: HeaderList,
    controller: MprpcController,
  ): Http2StreamOwner {
    const fields = Object.fromEntries(toPairs(headers));
    const origin = this.#findAllowedOrigin(fields.origin);
    const addCors = (all: HeaderList): HeaderList => (origin ? addCorsHeaders(all, origin) : all);
    const request = { stream, headers, fields, addCors };
    const [, path = "", query = ""] = /^([^?]*)\??(.*)/s.exec(fields[":path"] ?? "")!;
    const isCall =
      this.#settings.routes.has(path) || this.#provider.methods.findPath(path) !== null;
    // A call's body of unknown length may be a stream that never ends.
    if (isCall && fields["content-length"] === undefined)
      return this.#route(request, path, query, controller);
    const draining = new DrainingStream(stream, this.#provider.options.frameTimeoutMs);
    draining.owner = this.#route({ ...request, stream: draining }, path, query, controller);
    return draining;
  }

  /** Returns the entry of `allowedOrigins` that matches, if any. */
  #findAllowedOrigin(origin: string | undefined): string | undefined {
    const { allowedOrigins } = this.#settings;
    return origin && [origin, "*"].find((entry) => allowedOrigins.has(entry));
  }

  #route(
    request: Request,
    path: string,
    query: string,
    controller: MprpcController,
  ): Http2StreamOwner {
    const { stream, fields, addCors } = request;
    const method = fields[":method"];
    const fail = (error: unknown): void => this.#sendError(request, error);
    try {
      if (!this.#findAllowedOrigin(fields.origin)) {
        const site = { ...fields, host: fields[":authority"] ?? fields.host };
        rejectCrossSite(site);
        // Other clients may use any host name. Browsers send their origin with every POST.
        if (fields.origin !== undefined) rejectUnknownHost(site, new Set());
      } else if (method === "OPTIONS") {
        stream.end(addCors(createPreflightHeaders(fields["access-control-request-headers"])));
        return ignored;
      }
      const page = this.#settings.pages.get(path);
      if (page === undefined) return this.#call(request, path);
      if (method !== "GET" && method !== "HEAD")
        throw new HttpError(405, `use GET for ${path}`, ["allow", "GET, HEAD"]);
      if (this.#pendingPages >= maxPendingPages)
        throw new HttpError(429, `more than ${maxPendingPages} concurrent GET requests`);
      this.#servePage(request, page, new URLSearchParams(query), controller).catch(fail);
      return { ...ignored, onReset: () => controller.startCancel() };
    } catch (error) {
      fail(error);
      return ignored;
    }
  }

  #call(request: Request, path: string): TranslatedCall {
    const { routes, rejectUnknownFields } = this.#settings;
    const route = routes.get(path);
    const grpcPath = route === undefined ? path : `/${route}`;
    const offered = this.#provider.methods.findPath(grpcPath);
    const isPost = request.fields[":method"] === "POST";
    if (offered === null && routes.size === 0) throw new HttpError(404, `not found: ${path}`);
    if (offered !== null && route === undefined) {
      if (!isPost) throw new HttpError(405, `use POST for ${path}`, ["allow", "POST"]);
      const dialect = new ConnectDialect(offered, request.fields, !rejectUnknownFields);
      return new TranslatedCall(this, request, path, dialect);
    }
    if (offered === null) throw new RpcError(RpcStatus.NOT_FOUND, `not found: ${path}`);
    const { descriptor } = offered.service;
    const types = findMessageTypes(descriptor, offered.method.name, "declared");
    if (types === null)
      throw new RpcError(RpcStatus.UNIMPLEMENTED, explainMissingSchema(descriptor));
    if (!isPost) throw new RpcError(RpcStatus.UNIMPLEMENTED, `use POST for ${path}`);
    return new TranslatedCall(this, request, grpcPath, new GatewayDialect(offered.method, types));
  }

  async #servePage(
    request: Request,
    page: HttpPage,
    query: URLSearchParams,
    controller: MprpcController,
  ): Promise<void> {
    this.#pendingPages++;
    try {
      // Each page has its own queue, so that a flood of requests for one does not delay health checks.
      await new Promise<void>((resolve) => scheduler.defer(resolve, page, 0.1));
      if (controller.isCanceled()) return;
      const body = await page(query, controller);
      if (typeof body === "string") send(request, 200, textHeaders, body);
      else send(request, 200, jsonHeaders, JSON.stringify(body ?? null));
    } finally {
      this.#pendingPages--;
    }
  }

  #sendError(request: Request, error: unknown): void {
    if (error instanceof HttpError)
      send(request, error.status, [...textHeaders, ...error.headers], `${error.message}\n`);
    else if (error instanceof RpcError) {
      const { status, message } = error;
      send(request, httpStatuses[status], jsonHeaders, formatError(status, message));
    } else {
      this.report(error);
      send(request, 500, textHeaders, "internal error\n");
    }
  }
}

const textHeaders: HeaderList = ["content-type", "text/plain; charset=utf-8"];

function send(request: Request, status: number, others: HeaderList, text: string): void {
  const { stream, fields, addCors } = request;
  const body = new ByteWriter(text.length).raw(Buffer.from(text));
  const headers = [":status", String(status), ...others, "content-length", String(body.length)];
  headers.push("x-content-type-options", "nosniff");
  if (fields[":method"] === "HEAD" || text === "") stream.end(addCors(headers));
  else {
    stream.respond(addCors(headers));
    stream.send(body);
    stream.end([]);
  }
}
