import { asError } from "../../lib/errors.js";
import { checkOptionNames } from "../../lib/optionNames.js";
import { streamsReplies } from "../api/service.js";
import { RpcError, RpcStatus } from "../api/status.js";
import { scheduler } from "../connection/threadScheduler.js";
import { ignored } from "../grpc/grpcCall.js";
import type { HeaderList, Http2Stream, Http2StreamOwner } from "../grpc/transport.js";
import type { MprpcController } from "../mprpcController.js";
import type { ProviderContext } from "../server/callRunner.js";
import { rejectCrossSite, rejectUnknownHost } from "./crossSite.js";
import { DrainingStream } from "./drainingStream.js";
import { HttpError, httpStatuses } from "./httpError.js";
import {
  formatError,
  JsonCall,
  jsonHeaders,
  metadataPrefix,
  toBody,
  toPairs,
  type CallHost,
  type JsonCallOwner,
} from "./jsonCall.js";
import { findMessageTypes } from "./protoJson.js";

/** Request headers by name. */
type Fields = Readonly<Record<string, string>>;

/** Pending requests for pages, per connection. */
const maxPendingPages = 16;

/**
 * Handles GET requests for one path. A string result is sent as plain text, anything else as JSON. An `HttpError` is
 * sent as plain text. `controller` has the client's origin and headers, and is canceled if the client disconnects.
 */
export type HttpPage = (query: URLSearchParams, controller: MprpcController) => unknown;

export interface HttpGatewayOptions {
  /**
   * The method that each URL path calls, as in `{ "/v1/buy": "shop.Shop/Buy" }`. Every method is also available at its
   * gRPC path, `/shop.Shop/Buy`.
   */
  readonly routes?: Readonly<Record<string, string>>;
  /** Handlers by URL path. Interceptors do not apply to them. */
  readonly pages?: Readonly<Record<string, HttpPage>>;
}

/**
 * Lets a `GrpcServer` also serve JSON over HTTP/1.1 and HTTP/2. A POST request is translated into a gRPC call, so it is
 * authenticated, limited and canceled in the same way. Only generated services can be called.
 */
export class HttpGateway {
  readonly routes: ReadonlyMap<string, string>;
  readonly pages: ReadonlyMap<string, HttpPage>;

  constructor(options: HttpGatewayOptions = {}) {
    checkOptionNames("HttpGateway", options, { routes: true, pages: true });
    this.routes = new Map(Object.entries(options.routes ?? {}));
    this.pages = new Map(Object.entries(options.pages ?? {}));
  }

  /** For `GrpcServer`. `peer` is the client's address and port. */
  open(host: CallHost, provider: ProviderContext, peer: string): GatewayConnection {
    return new GatewayConnection(this, host, provider, peer);
  }
}

/** Serves the requests of one connection that are not gRPC. */
export class GatewayConnection implements JsonCallOwner {
  readonly host: CallHost;
  readonly #gateway: HttpGateway;
  readonly #provider: ProviderContext;
  readonly #peer: string;
  /** The calls with replies that have not been translated yet. */
  readonly #backlogs = new Map<JsonCall, { bytes: number; readonly callbacks: (() => void)[] }>();
  #backlogBytes = 0;
  #pendingPages = 0;

  constructor(gateway: HttpGateway, host: CallHost, provider: ProviderContext, peer: string) {
    this.#gateway = gateway;
    this.host = host;
    this.#provider = provider;
    this.#peer = peer;
  }

  /** See `Http2Connection.outputFull`. */
  get outputFull(): boolean {
    return this.#backlogBytes > this.#provider.options.maxOutputBytes;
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

  addBacklog(call: JsonCall, bytes: number): void {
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
    const fields: Fields = Object.fromEntries(toPairs(headers));
    // A body of unknown length may be a stream that never ends.
    if (fields["content-length"] === undefined) return this.#route(stream, fields, controller);
    const draining = new DrainingStream(stream, this.#provider.options.frameTimeoutMs);
    draining.owner = this.#route(draining, fields, controller);
    return draining;
  }

  #route(stream: Http2Stream, fields: Fields, controller: MprpcController): Http2StreamOwner {
    const method = fields[":method"];
    const [, path = "", query] = /^([^?]*)\??(.*)/s.exec(fields[":path"] ?? "")!;
    const fail = (error: unknown): void => this.#sendError(stream, method, error);
    try {
      const site = { ...fields, host: fields[":authority"] ?? fields.host };
      rejectCrossSite(site);
      // Other clients may use any host name. Browsers send their origin with every POST.
      if (fields.origin !== undefined) rejectUnknownHost(site, new Set());
      const page = this.#gateway.pages.get(path);
      if (page === undefined) return this.#call(stream, method, path, fields);
      if (method !== "GET" && method !== "HEAD") throw new HttpError(405, `use GET for ${path}`);
      if (this.#pendingPages >= maxPendingPages)
        throw new HttpError(429, `more than ${maxPendingPages} concurrent GET requests`);
      this.#servePage(stream, method, page, new URLSearchParams(query), controller).catch(fail);
      return { ...ignored, onReset: () => controller.startCancel() };
    } catch (error) {
      fail(error);
      return ignored;
    }
  }

  #call(stream: Http2Stream, method: string | undefined, path: string, fields: Fields): JsonCall {
    const route = this.#gateway.routes.get(path);
    const grpcPath = route === undefined ? path : `/${route}`;
    const offered = this.#provider.methods.findPath(grpcPath);
    const types = offered && findMessageTypes(offered.service.descriptor, offered.method.name);
    if (offered === null || types === null)
      throw new RpcError(RpcStatus.NOT_FOUND, `not found: ${path}`);
    if (method !== "POST") throw new RpcError(RpcStatus.UNIMPLEMENTED, `use POST for ${path}`);
    const grpcHeaders = [":path", grpcPath, "content-type", "application/grpc"];
    for (const [name, value] of Object.entries(fields)) {
      const key = name.startsWith(metadataPrefix) ? name.slice(metadataPrefix.length) : name;
      if (!key.startsWith(":") && key !== "content-type") grpcHeaders.push(key, value);
    }
    return new JsonCall(this, stream, grpcHeaders, types, streamsReplies(offered.method));
  }

  async #servePage(
    stream: Http2Stream,
    method: string,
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
      if (typeof body === "string") send(stream, method, 200, textHeaders, body);
      else send(stream, method, 200, jsonHeaders, JSON.stringify(body ?? null));
    } finally {
      this.#pendingPages--;
    }
  }

  #sendError(stream: Http2Stream, method: string | undefined, error: unknown): void {
    if (error instanceof HttpError)
      send(stream, method, error.status, textHeaders, `${error.message}\n`);
    else if (error instanceof RpcError) {
      const { status, message } = error;
      send(stream, method, httpStatuses[status], jsonHeaders, formatError(status, message));
    } else {
      this.report(error);
      send(stream, method, 500, textHeaders, "internal error\n");
    }
  }
}

const textHeaders: HeaderList = ["content-type", "text/plain; charset=utf-8"];

function send(
  stream: Http2Stream,
  method: string | undefined,
  status: number,
  type: HeaderList,
  text: string,
): void {
  const body = toBody(text);
  const headers = [":status", String(status), ...type, "content-length", String(body.length)];
  headers.push("x-content-type-options", "nosniff");
  if (status === 405) headers.push("allow", "GET, HEAD");
  if (method === "HEAD" || text === "") stream.end(headers);
  else stream.reply(headers, body, []);
}
