import { type RequestHead, readHead } from "../grpc/grpcHeaders.js";
import type { MessageFramesOwner } from "../grpc/messageFrames.js";
import { streamsReplies, streamsRequests, type MethodDescriptor } from "../service.js";
import { RpcStatus } from "../status.js";
import {
  addPrefix,
  jsonHeaders,
  type CallEnd,
  type Dialect,
  type JsonFormat,
  type BodySplitter,
} from "./dialect.js";
import { httpStatuses } from "./httpError.js";
import { JsonSplitter } from "./jsonSplitter.js";
import type { MessageTypes } from "./protoJson.js";
import type { HeaderList } from "./transport.js";

/** Marks the HTTP headers that carry metadata. */
const metadataPrefix = "grpc-metadata-";

/** The conventions of grpc-gateway, which etcd's HTTP clients expect. */
export class GatewayDialect implements Dialect {
  readonly json: JsonFormat;
  readonly framing: "none" | "lines";
  readonly #streamsRequests: boolean;

  constructor(method: MethodDescriptor, types: MessageTypes) {
    this.json = { ...types, ignoresUnknownFields: true };
    this.framing = streamsReplies(method) ? "lines" : "none";
    this.#streamsRequests = streamsRequests(method);
  }

  readHead(_: RequestHead, headers: HeaderList): RequestHead {
    const all = headers.map((item, at) =>
      at % 2 === 0 && item.startsWith(metadataPrefix) ? item.slice(metadataPrefix.length) : item,
    );
    return readHead(all);
  }

  createSplitter(owner: MessageFramesOwner): BodySplitter {
    return new JsonSplitter(owner, this.#streamsRequests);
  }

  toResponseHeaders(metadata: HeaderList, end: CallEnd | null): HeaderList {
    const status = httpStatuses[end?.status ?? RpcStatus.OK];
    const all = [...metadata, ...(end?.trailingMetadata ?? [])];
    return [":status", String(status), ...jsonHeaders, ...addPrefix(metadataPrefix, all)];
  }

  formatEnd({ status, errorText }: CallEnd): string {
    return status === RpcStatus.OK ? "" : formatError(status, errorText, this.framing === "lines");
  }
}

/** The fields besides `code` and `message` are those of grpc-gateway v1, which its clients still require. */
export function formatError(code: RpcStatus, message: string, isInStream = false): string {
  if (!isInStream) return JSON.stringify({ code, message, error: message });
  const error = { code, message, grpc_code: code, http_code: httpStatuses[code] };
  return `${JSON.stringify({ error })}\n`;
}
