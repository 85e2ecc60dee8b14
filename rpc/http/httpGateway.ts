import { asError } from "../../lib/errors.js";
import { checkOptionNames } from "../../lib/optionNames.js";
import { queueMicrotask } from "../../lib/timers.js";
import { type RequestHead, checkHead } from "../grpc/grpcHeaders.js";
import type { ProviderContext } from "../server/callRunner.js";
import type { RegisteredMethod } from "../server/methodTable.js";
import { unsendable } from "../server/serverErrors.js";
import { explainMissingSchema } from "../service.js";
import { RpcError, RpcStatus } from "../status.js";
import { ConnectDialect } from "./connectDialect.js";
import {
  addCorsHeaders,
  createPreflightHeaders,
  isValidOrigin,
  rejectCrossSite,
  rejectUnknownHost,
  staticPages,
} from "./crossSite.js";
import { type Dialect } from "./dialect.js";
import { DialectCall } from "./dialectCall.js";
import { DrainingStream } from "./drainingStream.js";
import { formatError, GatewayDialect } from "./gatewayDialect.js";
import { ignored, type HttpCall, type HttpCallOwner, type HttpRequest } from "./httpCall.js";
import { abbreviate, HttpError, httpStatuses } from "./httpError.js";
import { HttpBody, type HttpPage, PageCall, type PlainResponse, sendResponse } from "./pageCall.js";
import { findMessageTypes } from "./protoJson.js";
import type { HeaderList, HttpStream, HttpStreamOwner, HttpTransportOwner } from "./transport.js";

/** The connection, which executes the calls. */
interface CallHost extends HttpCallOwner, Pick<HttpTransportOwner, "onDrain"> {
  /** See `HttpTransport.streams`. */
  readonly streams: number;
  classify(stream: HttpStream, head: RequestHead): HttpRequest;
  start(call: HttpCall, timeoutMs: number): void;
}

interface Request extends PlainResponse {
  readonly headers: HeaderList;
  readonly head: RequestHead;
}

/** Pending requests for pages, per connection. */
const maxPendingPages = 16;
/**
 * A rejected request counts toward no `Account`, so it needs its own limit. If the connection has more streams than
 * this, the response has no body and ends at once, without waiting for the rest of the request.
 */
const maxStreamsForLingering = 64;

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
  /** Handlers by URL path, or `*` for any other path. Interceptors do not apply to them: see `publicPages`. */
  readonly pages?: Readonly<Record<string, HttpPage>>;
  /**
   * The paths of the `pages` that anyone may request. If the provider has interceptors, all pages must be listed,
   * because an interceptor that authenticates does not protect them. Default: none.
   */
  readonly publicPages?: readonly string[];
}

/** Validated `HttpOptions`. */
export class HttpSettings {
  readonly allowedOrigins: ReadonlySet<string>;
  readonly rejectUnknownFields: boolean;
  readonly routes: ReadonlyMap<string, string>;
  readonly pages: ReadonlyMap<string, HttpPage>;

  /** @throws TypeError for an unknown option or a page that is not declared public, RangeError for an invalid origin. */
  constructor(options: HttpOptions = {}, hasInterceptors = false) {
    checkOptionNames("http", options, {
      allowedOrigins: true,
      rejectUnknownFields: true,
      routes: true,
      pages: true,
      publicPages: true,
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
    const { publicPages = [] } = options;
    if (!Array.isArray(publicPages))
      throw new TypeError('http.publicPages must be an array of paths, such as ["/version"]');
    const undeclared = [...this.pages.keys()].filter((path) => !publicPages.includes(path));
    if (hasInterceptors && undeclared.length > 0)
      throw new TypeError(
        `the provider's interceptors don't protect the pages ${JSON.stringify(undeclared)}: if anyone may request them, or they check their callers themselves, list them in http.publicPages`,
      );
  }
}

/** Routes the requests of one connection that are not gRPC. */
export class HttpGateway {
  readonly host: CallHost;
  readonly #settings: HttpSettings;
  readonly #provider: ProviderContext;
  /** The calls with replies that have not been translated yet. */
  readonly #backlogs = new Map<
    DialectCall,
    { bytes: number; readonly callbacks: (() => void)[] }
  >();
  #backlogBytes = 0;
  #pages: PageCall[] = [];

  constructor(settings: HttpSettings, host: CallHost, provider: ProviderContext) {
    this.#settings = settings;
    this.host = host;
    this.#provider = provider;
  }

  /** See `HttpTransport.outputFull`. */
  get outputFull(): boolean {
    const { maxOutputBytes } = this.#provider.options;
    if (this.#backlogBytes <= maxOutputBytes) return false;
    // Unread responses don't count here. The transport already limits their number, because it buffers a part of each.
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

  addBacklog(call: DialectCall, bytes: number): void {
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

  onRequest(stream: HttpStream, headers: HeaderList, head: RequestHead): HttpStreamOwner {
    const fields = Object.create(null) as Record<string, string>;
    for (let at = 0; at < headers.length; at += 2) fields[headers[at]!] = headers[at + 1]!;
    const origin = this.#findAllowedOrigin(fields.origin);
    const addCors = (all: HeaderList): HeaderList => (origin ? addCorsHeaders(all, origin) : all);
    const request = { stream, headers, head, fields, addCors };
    const [, path = "", query = ""] = /^\/*(\/[^?]*)\??(.*)/s.exec(head.path) ?? [];
    // Don't wait for the end of a call's body of unknown length, because it may be a stream that never ends.
    if (
      stream.version === 1 ||
      this.#isCrowded ||
      (this.#isCall(path) && fields["content-length"] === undefined)
    )
      return this.#route(request, path, query);
    const draining = new DrainingStream(stream, this.#provider.options.frameTimeoutMs);
    draining.owner = this.#route({ ...request, stream: draining }, path, query);
    return draining;
  }

  get #isCrowded(): boolean {
    return this.host.streams > maxStreamsForLingering;
  }

  #isCall(path: string): boolean {
    return this.#settings.routes.has(path) || this.#provider.methods.findPath(path) !== null;
  }

  /** Returns the entry of `allowedOrigins` that matches, if any. */
  #findAllowedOrigin(origin: string | undefined): string | undefined {
    const { allowedOrigins } = this.#settings;
    return origin && [origin, "*"].find((entry) => allowedOrigins.has(entry));
  }

  #route(request: Request, path: string, query: string): HttpStreamOwner {
    const { stream, fields, addCors } = request;
    const { pages } = this.#settings;
    const method = fields[":method"];
    try {
      if (!this.#findAllowedOrigin(fields.origin)) {
        const site = { ...fields, host: fields[":authority"] ?? fields.host };
        rejectCrossSite(staticPages.has(pages.get(path)!) ? { ...site, origin: undefined } : site);
        // Check the host name only for browsers, which send their origin with every POST. Other clients may use any
        // name. A script can GET a page without sending its origin, so pages have to check the host themselves.
        if (fields.origin !== undefined && !pages.has(path)) rejectUnknownHost(site, new Set());
      } else if (method === "OPTIONS") {
        stream.end(addCors(createPreflightHeaders(fields["access-control-request-headers"])));
        return ignored;
      }
      if (pages.has(path) && method !== "GET" && method !== "HEAD")
        throw new HttpError(405, `use GET for ${path}`, ["allow", "GET, HEAD"]);
      const page = pages.get(path) ?? (this.#isCall(path) ? undefined : pages.get("*"));
      return page ? this.#startPage(request, page, query) : this.#call(request, path);
    } catch (error) {
      const isExpected = error instanceof HttpError || error instanceof RpcError;
      // Logs are throttled per method, so a client must not be able to invent its name.
      const name = this.#isCall(path) ? path : "";
      if (!isExpected) this.#provider.onError(asError(error), { peer: "", method: name });
      this.#reject(request, isExpected ? error : unsendable(error));
      return ignored;
    }
  }

  #reject(request: Request, error: HttpError | RpcError): void {
    const status = error instanceof HttpError ? error.status : httpStatuses[error.status];
    if (this.#isCrowded) request.stream.end(request.addCors([":status", String(status)]));
    else if (error instanceof HttpError) sendResponse(request, error);
    else
      sendResponse(
        request,
        new HttpBody("application/json", formatError(error.status, error.message)),
        [],
        status,
      );
  }

  #call(request: Request, path: string): DialectCall {
    const { routes, rejectUnknownFields } = this.#settings;
    const route = routes.get(path);
    const grpcPath = route === undefined ? path : `/${route}`;
    const offered = this.#provider.methods.findPath(grpcPath);
    const isPost = request.fields[":method"] === "POST";
    if (offered === null && routes.size === 0)
      throw new HttpError(404, `not found: ${abbreviate(path)}`);
    if (offered !== null && route === undefined) {
      if (!isPost) throw new HttpError(405, `use POST for ${path}`, ["allow", "POST"]);
      const dialect = new ConnectDialect(offered, request.fields, !rejectUnknownFields);
      return this.#startCall(request, offered, dialect);
    }
    if (offered === null) throw new RpcError(RpcStatus.NOT_FOUND, `not found: ${abbreviate(path)}`);
    const { descriptor } = offered.service;
    const types = findMessageTypes(descriptor, offered.method.name, "declared");
    if (types === null)
      throw new RpcError(RpcStatus.UNIMPLEMENTED, explainMissingSchema(descriptor));
    if (!isPost) throw new RpcError(RpcStatus.UNIMPLEMENTED, `use POST for ${path}`);
    return this.#startCall(request, offered, new GatewayDialect(offered.method, types));
  }

  #startCall(
    { stream, head, headers, addCors }: Request,
    offered: RegisteredMethod,
    dialect: Dialect,
  ): DialectCall {
    const request = this.host.classify(stream, dialect.readHead(head, headers));
    const call = new DialectCall(this, offered, request, dialect, addCors);
    const error = dialect.checkHeaders?.() ?? checkHead(request.head);
    if (error === null) this.host.start(call, request.head.timeoutMs);
    else this.host.onBroken(call, error);
    return call;
  }

  #startPage(response: Request, page: HttpPage, query: string): PageCall {
    this.#pages = this.#pages.filter((it) => !(it.begun ? it.finished : it.replied));
    if (this.#pages.length >= maxPendingPages)
      throw new HttpError(429, `more than ${maxPendingPages} concurrent GET requests`);
    const request = this.host.classify(response.stream, response.head);
    const cookie = request.controller.metadata.get("cookie");
    const headers = cookie === null ? response.fields : { ...response.fields, cookie };
    const render = () => page(new URLSearchParams(query), request.controller, headers);
    const call = new PageCall(this.host, request, response, render, page);
    this.#pages.push(call);
    this.host.start(call, Infinity);
    return call;
  }
}
