import type { ErrorDetail, RpcError, RpcStatus } from "../status.js";
import type { HeaderList } from "../grpc/transport.js";
import type { JsonText } from "./jsonSplitter.js";
import type { MessageTypes } from "./protoJson.js";

/** How one HTTP request and its response represent a call. See `ConnectDialect` and `GatewayDialect`. */
export interface Dialect {
  /** Null if the messages are in the wire format rather than JSON. */
  readonly json: JsonFormat | null;
  /**
   * How replies are delimited. With "none", the body is either the one reply or an error, so the response starts only
   * once the call has ended.
   */
  readonly framing: "none" | "lines" | "envelopes";
  /**
   * Returns the metadata and the timeout of the request as gRPC headers.
   * @throws RpcError if a header is invalid.
   */
  toCallHeaders(headers: HeaderList): HeaderList;
  /** @param checkSize returns the error for a message of this size, or null. */
  createSplitter(maxFields: number, checkSize: (bytes: number) => RpcError | null): BodySplitter;
  /** @param end null if the call is still running. */
  toResponseHeaders(metadata: HeaderList, end: CallEnd | null): HeaderList;
  /** Returns the JSON that follows the replies, which may be empty. */
  formatEnd(end: CallEnd): string;
}

export interface JsonFormat extends MessageTypes {
  readonly ignoresUnknownFields: boolean;
}

export interface CallEnd {
  readonly status: RpcStatus;
  readonly errorText: string;
  readonly details: readonly ErrorDetail[];
  readonly trailingMetadata: HeaderList;
}

/** Splits a request body into messages. Its methods throw an `RpcError` if the body is malformed or too large. */
export interface BodySplitter {
  /** Bytes received of the current incomplete message. */
  readonly incompleteBytes: number;
  /** Yields the messages that `chunk` completes. */
  push(chunk: Buffer): Iterable<JsonText | RawMessage>;
  /** Returns the message that the end of the body completes, or null. */
  end(): JsonText | RawMessage | null;
}

/** A message whose content has not been inspected yet. */
export interface RawMessage {
  readonly bytes: Buffer;
  readonly isCompressed: boolean;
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
