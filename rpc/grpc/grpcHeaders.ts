/** gRPC's use of HTTP/2 headers and trailers. */

import { KiB } from "../../lib/bytes.js";
import { ByteWriter } from "../byteWriter.js";
import type { HeaderList } from "../http/transport.js";
import {
  checkEntryCount,
  isBinary,
  readMetadata,
  toBase64,
  type MetadataFields,
} from "../metadata.js";
import type { MetadataDecoder } from "../mprpcController.js";
import { rpcLimits } from "../options.js";
import { bytesPerField } from "../server/decodeRequest.js";
import { deadlineExceeded } from "../server/serverErrors.js";
import { noDetails, RpcError, RpcStatus, type CallStatus, type ErrorDetail } from "../status.js";

export const replyHeaders: HeaderList = [":status", "200", "content-type", "application/grpc"];

/**
 * The limit on each header block of a failed call. gRPC's C core, which Python, C++, Ruby and PHP use, announces 16 KiB,
 * but rejects a block above 8 KiB at random. The caller would then see RESOURCE_EXHAUSTED instead of the error.
 */
export const maxGrpcErrorHeaderBytes = 8 * KiB;

/** The parsed headers of a request. */
export interface RequestHead {
  readonly path: string;
  /** `Infinity`: no deadline. NaN: the header is malformed. */
  readonly timeoutMs: number;
  /** The value of `grpc-encoding`. */
  readonly encoding: string;
  /** True if the requests may be compressed with gzip, and the client does not rule it out for the replies. */
  readonly wantsGzipReplies: boolean;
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
  let encoding = "identity";
  let accepted = "";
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
      case "grpc-encoding":
        encoding = value || "identity";
        break;
      case "grpc-accept-encoding":
        accepted += `,${value}`;
        break;
      case "content-type":
        hasGrpcType ||= isGrpc(value);
        break;
      case ":method":
        isPost = value === "POST";
        break;
      default:
        // `readMetadata` makes an entry of each joined value.
        if (isBinary(headers[i]!) && value.includes(","))
          bytes += Math.min(value.length, rpcLimits.maxHeaderEntries) * bytesPerField;
    }
  }
  let fields: MetadataFields | undefined;
  const metadata = (): MetadataFields => (fields ??= readMetadata(headers));
  const wantsGzipReplies = encoding === "gzip" && /^$|,\s*gzip\s*(,|$)/.test(accepted);
  return {
    path,
    timeoutMs,
    encoding,
    wantsGzipReplies,
    metadata,
    bytes,
    isGrpc: hasGrpcType && isPost,
  };
}

/** A call with a shorter timeout fails at once, because it would expire before its handler could start. */
const minTimeoutMs = 0.1;

/** Returns the error with which a request fails because of its headers, or null. */
export function checkHead({ timeoutMs, encoding, metadata, bytes }: RequestHead): RpcError | null {
  // Count the entries only if the headers are large enough to have too many, because counting decodes the metadata.
  const tooMany = bytes > rpcLimits.maxHeaderEntries * bytesPerField && checkEntryCount(metadata());
  if (tooMany) return tooMany;
  if (Number.isNaN(timeoutMs)) {
    const text = "malformed grpc-timeout: expected up to 8 digits and one of the units HMSmun";
    return new RpcError(RpcStatus.INTERNAL, text);
  }
  if (timeoutMs < minTimeoutMs) return deadlineExceeded();
  if (encoding === "identity" || encoding === "gzip") return null;
  const text = `unsupported grpc-encoding "${encoding}": use gzip or identity`;
  return new RpcError(RpcStatus.UNIMPLEMENTED, text);
}

/** `application/grpc`, `application/grpc+proto`, or either with parameters. */
function isGrpc(contentType: string): boolean {
  return /^application\/grpc(\+proto)?\s*(;|$)/i.test(contentType);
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

export function withMetadata(headers: HeaderList, metadata: MetadataFields): HeaderList {
  return metadata.length === 0 ? headers : [...headers, ...metadata];
}

const okTrailers: HeaderList = ["grpc-status", "0"];

/** A call's status as gRPC trailers: `grpc-status`, `grpc-message` and `grpc-status-details-bin`. */
export function formatStatus({ status, errorText, details = noDetails }: CallStatus): HeaderList {
  if (status === RpcStatus.OK) return okTrailers;
  const trailers = ["grpc-status", String(status), "grpc-message", percentEncode(errorText)];
  if (details.length > 0)
    trailers.push("grpc-status-details-bin", toBase64(encodeDetails(status, errorText, details)));
  return trailers;
}

/** Encodes the UTF-8 bytes other than printable ASCII, `%`, and spaces at either end, which HTTP/2 forbids. */
function percentEncode(text: string): string {
  return text.replaceAll(/[^ -$&-~]+|^ | $/g, (run) =>
    Buffer.from(run).toString("hex").toUpperCase().replaceAll(/../g, "%$&"),
  );
}

/** Encodes a `google.rpc.Status`, with each detail as a `google.protobuf.Any`. */
function encodeDetails(status: RpcStatus, text: string, details: readonly ErrorDetail[]): Buffer {
  const writer = new ByteWriter();
  writer.field(0x08, status).byte(0x12).string(text);
  for (const { type, value } of details) {
    writer.byte(0x1a).fork();
    writer.byte(0x0a).string(`type.googleapis.com/${type}`).byte(0x12).bytes(value);
    writer.ldelim();
  }
  return writer.finish();
}
