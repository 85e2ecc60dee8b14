/** HTTP/1.1, which has one stream at a time. */

import { createServer, type IncomingMessage, type Server, type ServerResponse } from "node:http";
import type { Socket } from "node:net";
import { TLSSocket } from "node:tls";
import { Fifo } from "../../lib/fifo.js";
import { clearTimeout, setTimeout } from "../../lib/timers.js";
import type { ByteWriter } from "../byteWriter.js";
import { FrameWatch } from "../connection/frameWatch.js";
import { scheduler } from "../connection/threadScheduler.js";
import { Http2Connection } from "../http2/http2Connection.js";
import { rpcLimits } from "../options.js";
import { FirstBytes } from "../tls/firstBytes.js";
import { toPairs } from "./dialect.js";
import { PacedSocket } from "./pacedSocket.js";
import type {
  HeaderList,
  HttpTransport,
  HttpTransportOwner,
  HttpLimits,
  HttpStream,
  HttpStreamOwner,
} from "./transport.js";

/** Node buffers pipelined requests before they can be admitted. A client with more than this many is disconnected. */
const maxPipelinedRequests = 4;
/** Parsing and responding with `node:http` takes about as long as this many gRPC requests. */
const requestCost = 16;

/**
 * Serves the version of HTTP that the client speaks: as negotiated by TLS, or else as its first bytes show. Returns a
 * connection without streams if that is not known yet, and passes the real one to `onChosen` later.
 */
export function acceptHttp(
  socket: Socket,
  owner: HttpTransportOwner,
  limits: HttpLimits,
  onChosen: (connection: HttpTransport) => void,
): HttpTransport {
  const accept = (isHttp1: boolean): HttpTransport =>
    isHttp1
      ? new Http1Connection(socket, owner, limits)
      : new Http2Connection(socket, owner, limits);
  if (socket instanceof TLSSocket) return accept(socket.alpnProtocol !== "h2");
  const onClose = (): void => owner.onClosed(null);
  socket.on("error", () => {}).on("close", onClose);
  const first = new FirstBytes(socket, 0, (bytes) => {
    socket.off("close", onClose);
    first.unshift();
    // Choose HTTP/1.1 if the first two bytes begin a standard method, such as GET. Everything else goes to HTTP/2,
    // which has the better error messages for clients that speak neither.
    onChosen(accept(/^(GE|HE|PO|PU|PA|DE|OP|CO|TR)/.test(bytes.toString("latin1", 0, 2))));
  });
  const destroy = (): void => void socket.destroy();
  return { outputFull: false, streams: 0, whenFlushed: (done) => done(), end: destroy, destroy };
}

const connections = new WeakMap<object, Http1Connection>();
/** One `node:http` server per header size limit. They only parse: our listener accepts and limits the connections. */
const parsers = new Map<number, Server>();

function dispatch(request: IncomingMessage, response: ServerResponse): void {
  // After a failed write, Node can emit this twice, and then fails an assertion in its own listener.
  response.on("finish", () => response.removeAllListeners("finish"));
  connections.get(request.socket)!.onRequest(request, response);
}

function getParser(maxHeaderSize: number): Server {
  let parser = parsers.get(maxHeaderSize);
  if (parser === undefined) {
    // The connection's owner closes it when it is idle, or slow to send a request's headers.
    parser = createServer(
      { maxHeaderSize, keepAliveTimeout: 0, requireHostHeader: false },
      dispatch,
    );
    // Node would itself respond to an unknown `Expect` header or a missing host, which would bypass all of our limits.
    parser.on("checkExpectation", dispatch);
    parser.maxHeadersCount = rpcLimits.maxHeaderEntries + 1;
    parsers.set(maxHeaderSize, parser);
  }
  return parser;
}

export class Http1Connection implements HttpTransport {
  /** The next request starts only once the previous response has been sent. */
  readonly outputFull = false;
  readonly limits: HttpLimits;
  readonly #socket: Socket;
  readonly #owner: HttpTransportOwner;
  /** The request in progress, followed by the pipelined ones. */
  readonly #exchanges = new Fifo<Exchange>();
  readonly #readerWatch: FrameWatch;
  /** The progress of the output, for `#readerWatch`. */
  readonly #output = { framesRead: 0, frameBytes: 0, midFrame: false, paused: false };
  readonly #flushCallbacks: (() => void)[] = [];
  #isEnding = false;
  #error: Error | null = null;

  constructor(socket: Socket, owner: HttpTransportOwner, limits: HttpLimits) {
    this.#socket = socket;
    this.#owner = owner;
    this.limits = limits;
    this.#readerWatch = new FrameWatch(this.#output, limits.slowReaderTimeoutMs, () =>
      this.destroy(
        new Error(`client has not read its response for ${limits.slowReaderTimeoutMs} ms`),
      ),
    );
    // HTTP/1.1 has no pings to detect a dead client on an idle stream.
    socket.setNoDelay().setKeepAlive(limits.keepaliveMs > 0, limits.keepaliveMs);
    socket.on("close", () => {
      while (this.#exchanges.length > 0) this.#exchanges.shift()!.onClosed();
      this.#readerWatch.stop();
      this.#addUnsent(-Infinity);
      owner.onClosed(this.#error);
    });
    const paced = new PacedSocket(socket);
    connections.set(paced, this);
    getParser(limits.maxHeaderBytes).emit("connection", paced);
  }

  get streams(): number {
    return Math.min(1, this.#exchanges.length);
  }

  get isEnding(): boolean {
    return this.#isEnding;
  }

  onRequest(request: IncomingMessage, response: ServerResponse): void {
    if (this.#socket.destroyed) return;
    if (this.#exchanges.length > maxPipelinedRequests)
      return this.destroy(new Error(`more than ${maxPipelinedRequests} pipelined HTTP requests`));
    // Reject a request with too many headers. Node 20 drops the excess silently, which could hide a web site's `Origin`.
    if (request.rawHeaders.length > 2 * rpcLimits.maxHeaderEntries) {
      if (this.#exchanges.length === 0)
        this.#socket.write(
          "HTTP/1.1 431 Request Header Fields Too Large\r\nconnection: close\r\ncontent-length: 0\r\n\r\n",
        );
      return this.destroy(new Error(`more than ${rpcLimits.maxHeaderEntries} HTTP headers`));
    }
    this.#exchanges.push(new Exchange(this, request, response));
    if (this.#exchanges.length === 1) this.#startNext();
  }

  /** Called once a response has been sent and its request has been read. */
  onExchangeDone(): void {
    this.#exchanges.shift();
    if (this.#isEnding) this.#socket.destroySoon();
    else if (this.#exchanges.length > 0) this.#startNext();
  }

  #startNext(): void {
    const start = (): void => {
      if (!this.#socket.destroyed) this.#exchanges.first!.start(this.#owner);
      scheduler.spend(requestCost);
    };
    if (scheduler.spend(0)) start();
    else scheduler.wait(start);
  }

  whenFlushed(callback: () => void): void {
    if (this.#output.midFrame) this.#flushCallbacks.push(callback);
    else callback();
  }

  /** Returns the callback for a write of `bytes`. */
  trackWrite(bytes: number): () => void {
    this.#addUnsent(bytes);
    this.#readerWatch.onChunk();
    return () => this.#addUnsent(-bytes);
  }

  #addUnsent(bytes: number): void {
    const output = this.#output;
    if (bytes < 0) output.framesRead++;
    output.midFrame = (output.frameBytes += bytes) > 0;
    if (!output.midFrame) for (const callback of this.#flushCallbacks.splice(0)) callback();
  }

  end(): void {
    this.#isEnding = true;
    if (this.#exchanges.length === 0) this.destroy();
  }

  destroy(error: Error | null = null): void {
    this.#error ??= error;
    this.#socket.destroy();
  }
}

/** One request and its response. HTTP/1.1 clients do not read trailers, so none are sent. */
class Exchange implements HttpStream {
  readonly version = 1;
  readonly #connection: Http1Connection;
  readonly #request: IncomingMessage;
  readonly #response: ServerResponse;
  /** Null before the request has started, and once the response has ended. */
  #owner: HttpStreamOwner | null = null;
  #hasEnded = false;
  #unconsumedBytes = 0;
  #slowSenderTimer: NodeJS.Timeout | undefined;

  constructor(connection: Http1Connection, request: IncomingMessage, response: ServerResponse) {
    this.#connection = connection;
    this.#request = request;
    this.#response = response;
  }

  start(connectionOwner: HttpTransportOwner): void {
    const [request, response] = [this.#request, this.#response];
    let openSides = 2;
    const onSideDone = (): void => {
      if (--openSides > 0) return;
      clearTimeout(this.#slowSenderTimer);
      this.#connection.onExchangeDone();
    };
    response.on("drain", () => this.#owner?.onReady()).on("finish", onSideDone);
    request.on("data", (chunk: Buffer) => this.#onData(chunk));
    request.on("end", () => {
      this.#owner?.onEnd();
      onSideDone();
    });
    const owner = connectionOwner.onRequest(this, toHeaderList(request));
    if (!this.#hasEnded) this.#owner = owner;
  }

  #onData(chunk: Buffer): void {
    if (this.#owner !== null) this.#unconsumedBytes += chunk.length;
    this.#owner?.onData(chunk, 0, chunk.length);
    if (this.#unconsumedBytes >= this.#connection.limits.windowBytes) this.#request.pause();
  }

  consume(bytes: number): void {
    this.#unconsumedBytes -= bytes;
    if (this.#unconsumedBytes < this.#connection.limits.windowBytes) this.#request.resume();
  }

  get ready(): boolean {
    return !this.#response.writableNeedDrain;
  }

  respond(headers: HeaderList): void {
    if (this.#hasEnded) return;
    const [, status, ...fields] = headers;
    if (this.#connection.isEnding) fields.push("connection", "close");
    this.#response.writeHead(Number(status), fields);
    // Send a stream's headers now, because its first message may follow much later.
    if (!fields.includes("content-length")) this.#response.flushHeaders();
  }

  send(body: ByteWriter): void {
    if (this.#hasEnded) return;
    const bytes = body.finish();
    this.#response.write(bytes, this.#connection.trackWrite(bytes.length));
  }

  end(trailers: HeaderList): void {
    if (this.#hasEnded) return;
    if (!this.#response.headersSent) this.respond(trailers);
    this.#hasEnded = true;
    this.#owner = null;
    this.#response.end(this.#connection.trackWrite(1));
    // Discard the rest of the request. If the connection closed instead, the client might not see the response.
    this.consume(this.#unconsumedBytes);
    if (this.#request.complete) return;
    const { frameTimeoutMs } = this.#connection.limits;
    this.#slowSenderTimer = setTimeout(() => this.reset(), frameTimeoutMs).unref();
  }

  reset(): void {
    this.#connection.destroy();
  }

  onClosed(): void {
    const owner = this.#owner;
    this.#hasEnded = true;
    this.#owner = null;
    owner?.onReset();
    clearTimeout(this.#slowSenderTimer);
  }
}

/** Drops a gRPC content type, so that the request is not served as gRPC, which requires HTTP/2. */
function toHeaderList({ method, url, rawHeaders }: IncomingMessage): HeaderList {
  const list = [":method", method!, ":path", url!];
  for (const [rawName, value] of toPairs(rawHeaders)) {
    const name = rawName.toLowerCase();
    if (name === "content-type" && value.startsWith("application/grpc")) continue;
    list.push(name === "host" ? ":authority" : name, value);
  }
  return list;
}
