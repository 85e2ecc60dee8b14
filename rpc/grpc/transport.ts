/**
 * What the gRPC server needs of HTTP/2. `rpc/http2/` implements it.
 *
 *     socket ──► acceptHttp2 ──► Http2Connection          GrpcServer owns the connection
 *                                     │ onRequest
 *                                     ▼
 *                                Http2Stream ◄──────────► Http2StreamOwner: one call
 *
 * The server accepts the sockets and makes the TLS handshakes itself, so that limits and certificates
 * are the same as those of an `RpcProvider`. A client's TLS identity is therefore read from the socket.
 */
import type { RpcOptions } from "../options.js";
import type { ByteWriter } from "../protobuf/byteWriter.js";

/**
 * Names and values in turn: `[":status", "200", "content-type", "application/grpc"]`. Names are
 * lower-case, values are Latin-1. A list never changes, and both sides may use one list many times:
 * the transport can then keep its encoded form, and the server what it has read from it.
 */
export type HeaderList = readonly string[];

/** The error codes of RFC 9113, section 7, that a gRPC server uses. */
export const Http2Error = {
  NO_ERROR: 0,
  PROTOCOL_ERROR: 1,
  INTERNAL_ERROR: 2,
  /** The server has not begun to work on the request, so that the client may repeat it. */
  REFUSED_STREAM: 7,
  CANCEL: 8,
  ENHANCE_YOUR_CALM: 11,
} as const;
export type Http2Error = (typeof Http2Error)[keyof typeof Http2Error];

export interface Http2Limits extends Pick<
  RpcOptions,
  | "frameTimeoutMs"
  | "maxHeaderBytes"
  | "keepaliveMs"
  | "keepaliveTimeoutMs"
  | "maxOutputBytes"
  | "slowReaderTimeoutMs"
> {
  /** Streams that a client may have open; the client is told so in the first SETTINGS frame. */
  readonly maxStreams: number;
  /** Bytes that a client may send on one stream before `Http2Stream.taken` gives them back. */
  readonly windowBytes: number;
}

/**
 * One client. The transport answers pings, sends its own after `keepaliveMs`, and closes the
 * connection of a client that violates the protocol, floods it, or reads nothing for too long.
 */
export interface Http2Connection {
  /**
   * Whether more than `maxOutputBytes` waits, because the kernel or the client takes no more.
   * The server then holds back its replies until `Http2ConnectionOwner.onDrain`.
   */
  readonly outputFull: boolean;
  /** Sends GOAWAY, takes no more requests, and closes once all streams have ended. */
  end(): void;
  /** Closes at once. `error` is passed to `onClosed`. */
  destroy(error?: Error): void;
}

export interface Http2ConnectionOwner {
  /** A request has begun. The stream tells the returned object everything that follows. */
  onRequest(stream: Http2Stream, headers: HeaderList): Http2StreamOwner;
  /** `outputFull` was true and no longer is. */
  onDrain(): void;
  /** Called once, after `onReset` of each open stream. `error` is null for an orderly end. */
  onClosed(error: Error | null): void;
}

/**
 * The server's side of one request. What is written goes out at the end of the turn, together with
 * the output of the other streams. After the end of the response, or a reset, all methods do nothing.
 */
export interface Http2Stream {
  /**
   * Whether a message can be sent now: the windows of the stream and of the connection are open, and
   * little output waits. After a false, `onReady` is called once there may be room. A message that is
   * sent nevertheless, or is larger than the window, waits in the transport.
   */
  readonly ready: boolean;
  /** Sends the headers of the response; to be called once, before `send`. */
  respond(headers: HeaderList): void;
  /**
   * Sends all that `body` holds as data. It may be reused at once, but what was lent to it must never
   * change.
   */
  send(body: ByteWriter): void;
  /**
   * Ends the response. Without `respond` before it, `trailers` are the only headers, and contain
   * `:status`. If the client has not ended its request, it is told to send no more (RFC 9113, 8.1).
   */
  end(trailers: HeaderList): void;
  /** The whole response at once, as `respond`, `send` and `end`. This is what unary calls use. */
  reply(headers: HeaderList, body: ByteWriter, trailers: HeaderList): void;
  /** Lets the client send `bytes` more, because the server has processed that much of its data. */
  taken(bytes: number): void;
  /** Ends the stream without a response. */
  reset(code: Http2Error): void;
}

/** Receives one request. */
export interface Http2StreamOwner {
  /** `bytes[start..end)` has arrived. Nothing writes to this memory again, so it may be kept. */
  onData(bytes: Buffer, start: number, end: number): void;
  /** The client has ended its request, maybe with trailers, which gRPC clients don't send. */
  onEnd(): void;
  /** There may be room again after `ready` was false. */
  onReady(): void;
  /** The client has reset the stream, or the connection is closed, before the response had ended. */
  onReset(): void;
}
