import { connect, isIPv6, type Socket } from "node:net";
import { MiB } from "../../lib/bytes.js";
import { formatValue } from "../../lib/errors.js";
import { checkOptionNames, type OptionNames } from "../../lib/optionNames.js";
import { Channel, type ChannelConnectionOwner, type ChannelOptions } from "../client/channel.js";
import type { ServerAddress } from "../client/dial.js";
import { GrpcClientConnection } from "./grpcClientConnection.js";

/** The options that mean the same as for `MprpcChannel`. */
const sharedOptionNames = {
  tls: true,
  createSocket: true,
  callTimeoutMs: true,
  idleTimeoutMs: true,
  keepaliveTimeoutMs: true,
  minBackoffMs: true,
  maxBackoffMs: true,
  maxCallsInFlight: true,
  maxQueuedCalls: true,
  maxHeaderBytes: true,
  maxRequestBytes: true,
  maxReplyBytes: true,
} as const;

/** The server of a `GrpcChannel`, and how to connect to it. Durations are in milliseconds, and sizes in bytes. */
export interface GrpcChannelOptions
  extends ServerAddress, Pick<ChannelOptions, keyof typeof sharedOptionNames> {
  /** The `:authority` header, by which proxies route calls. Default: `tls.servername`, or else `host:port`. */
  readonly authority?: string;
  /** Compresses requests, which the server must support. Compressed replies are always accepted. Default: none. */
  readonly compression?: "gzip" | undefined;
  /** Timeout of TCP and TLS, and then again of the HTTP/2 handshake. Default: 20 s, as in other gRPC clients. */
  readonly connectTimeoutMs?: number;
  /**
   * While calls are in flight, a ping is sent after this long without data from the server. Default: 0, for no pings,
   * because most gRPC servers disconnect a client that pings more often than every 5 minutes.
   */
  readonly keepaliveMs?: number;
  /** The HTTP/2 window of each call. A reply stream that is not read buffers about twice this. Default: 1 MiB. */
  readonly streamWindowBytes?: number;
}

const optionNames: OptionNames<GrpcChannelOptions> = {
  host: true,
  port: true,
  authority: true,
  compression: true,
  connectTimeoutMs: true,
  keepaliveMs: true,
  streamWindowBytes: true,
  ...sharedOptionNames,
};

/**
 * A client's channel to one gRPC server, for any generated stub. It connects, queues and retries like `MprpcChannel`.
 * Calls beyond the server's limit of concurrent streams wait in the queue.
 */
export class GrpcChannel extends Channel<GrpcClientConnection> {
  readonly #authority: string;
  readonly #compression: "gzip" | undefined;

  /**
   * Connects lazily, on the first call.
   * @throws RangeError for an invalid port, or an option that is out of range; TypeError for an unknown option.
   */
  constructor(options: GrpcChannelOptions) {
    checkOptionNames("GrpcChannel", options, optionNames);
    const { authority, compression, ...shared } = options;
    if (compression !== undefined && compression !== "gzip")
      throw new RangeError(`compression must be "gzip", not ${formatValue(compression)}`);
    const { host, port, tls, createSocket = (address) => connect(address) } = shared;
    const { connectTimeoutMs = 20_000, keepaliveMs = 0, streamWindowBytes = 1 * MiB } = shared;
    super({ ...shared, createSocket, connectTimeoutMs, keepaliveMs, streamWindowBytes }, ["h2"]);
    this.#authority =
      authority ?? tls?.servername ?? `${isIPv6(host) ? `[${host}]` : host}:${port}`;
    this.#compression = compression;
  }

  protected createConnection(socket: Socket, owner: ChannelConnectionOwner): GrpcClientConnection {
    return new GrpcClientConnection(socket, owner, this.#authority, this.#compression);
  }
}
