import type { RequestHead } from "../grpc/grpcHeaders.js";
import type { MessageFramesOwner } from "../grpc/messageFrames.js";
import type { RpcError, CallStatus } from "../status.js";
import type { MessageTypes } from "./protoJson.js";
import type { HeaderList } from "./transport.js";

/** How one HTTP request and its response represent a call. See `ConnectDialect` and `GatewayDialect`. */
export interface Dialect {
  /** Null if the messages are in the wire format rather than JSON. */
  readonly json: JsonFormat | null;
  /**
   * How replies are delimited. With "none", the body is either the one reply or an error, so the response starts only
   * once the call has ended.
   */
  readonly framing: "none" | "lines" | "envelopes";
  /** Returns `head` with the dialect's timeout, compression and metadata. */
  readHead(head: RequestHead, headers: HeaderList): RequestHead;
  /** Returns the error for a header that only this dialect knows, or null. */
  checkHeaders?(): RpcError | null;
  /** Returns null if the messages are framed as in gRPC. */
  createSplitter(owner: MessageFramesOwner): BodySplitter | null;
  /** @param end null if the call is still running. */
  toResponseHeaders(metadata: HeaderList, end: CallEnd | null): HeaderList;
  /** Returns the JSON that follows the replies, which may be empty. */
  formatEnd(end: CallEnd): string;
}

export interface JsonFormat extends MessageTypes {
  readonly ignoresUnknownFields: boolean;
}

export interface CallEnd extends CallStatus {
  readonly trailingMetadata: HeaderList;
}

/** Splits a request body into messages, which it passes to a `MessageFramesOwner`. */
export interface BodySplitter {
  /** Bytes received of the current incomplete message. */
  readonly incompleteBytes: number;
  /** Its total size, if the framing tells. */
  readonly expectedBytes?: number;
  push(bytes: Buffer, start: number, end: number): void;
  end?(): void;
}

export const jsonHeaders: HeaderList = ["content-type", "application/json"];

export function toPairs(headers: HeaderList): [name: string, value: string][] {
  const pairs: [string, string][] = [];
  for (let at = 0; at < headers.length; at += 2) pairs.push([headers[at]!, headers[at + 1]!]);
  return pairs;
}

export function addPrefix(prefix: string, headers: HeaderList): HeaderList {
  return headers.map((item, at) => (at % 2 === 0 ? prefix + item : item));
}
