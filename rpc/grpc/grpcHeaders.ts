/** gRPC's use of HTTP/2 headers and trailers. */
import { readMetadata, type MetadataFields } from "../api/metadata.js";
import type { MetadataDecoder } from "../mprpcController.js";
import { bytesPerField } from "../server/decodeRequest.js";
import type { HeaderList } from "./transport.js";

export const replyHeaders: HeaderList = [":status", "200", "content-type", "application/grpc"];

/** The parsed headers of a request. */
export interface RequestHead {
  readonly path: string;
  /** `Infinity`: no deadline. */
  readonly timeoutMs: number;
  readonly metadata: MetadataDecoder;
  /** Estimated memory of the headers. */
  readonly bytes: number;
  /** False for the requests that `HttpGateway` serves. */
  readonly isGrpc: boolean;
}

export function readHead(headers: HeaderList): RequestHead {
  let path = "";
  let timeoutMs = Infinity;
  let hasGrpcType = false;
  let isPost = true;
  let bytes = 0;
  for (let i = 0; i < headers.length; i += 2) {
    const value = headers[i + 1]!;
    bytes += headers[i]!.length + value.length + bytesPerField;
    switch (headers[i]) {
      case ":path":
        path = value;
        break;
      case "grpc-timeout":
        timeoutMs = parseTimeout(value);
        break;
      case "content-type":
        hasGrpcType ||= isGrpc(value);
        break;
      case ":method":
        isPost = value === "POST";
        break;
    }
  }
  let fields: MetadataFields | undefined;
  const metadata = (): MetadataFields => (fields ??= readMetadata(headers));
  return { path, timeoutMs, metadata, bytes, isGrpc: hasGrpcType && isPost };
}

/** `application/grpc`, `application/grpc+proto`, or either with parameters. */
export function isGrpc(contentType: string): boolean {
  return /^application\/grpc(\+proto)?(;|$)/.test(contentType);
}

const msPerUnit: Readonly<Record<string, number>> = {
  H: 3_600_000,
  M: 60_000,
  S: 1_000,
  m: 1,
  u: 1e-3,
  n: 1e-6,
};

/** Parses a grpc-timeout header into ms. Returns NaN if it is malformed. */
export function parseTimeout(value: string): number {
  return /^\d{1,8}[HMSmun]$/.test(value) ? parseInt(value) * msPerUnit[value.at(-1)!]! : NaN;
}

/** Formats a finite, positive timeout for grpc-timeout, which allows eight digits. Rounds up. */
export function formatTimeout(ms: number): string {
  for (const unit of "mSMH") {
    const count = Math.ceil(ms / msPerUnit[unit]!);
    if (count < 1e8) return `${count}${unit}`;
  }
  return "99999999H";
}

export function withMetadata(headers: HeaderList, metadata: MetadataFields): HeaderList {
  return metadata.length === 0 ? headers : [...headers, ...metadata];
}
