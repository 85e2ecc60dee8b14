/** gRPC's use of HTTP/2 headers and trailers. */
import { readMetadata, toBase64, type MetadataFields } from "../api/metadata.js";
import type { MetadataDecoder, MprpcController } from "../mprpcController.js";
import { rpcLimits } from "../options.js";
import { ByteWriter } from "../protobuf/byteWriter.js";
import { RpcError, RpcStatus, type ErrorDetail } from "../api/status.js";
import { bytesPerField } from "../server/decodeRequest.js";
import type { HeaderList } from "./transport.js";

export const replyHeaders: HeaderList = [":status", "200", "content-type", "application/grpc"];
export const okTrailers: HeaderList = ["grpc-status", "0"];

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

/**
 * Returns `headers` followed by the metadata.
 * @throws RpcError if there are too many entries.
 */
export function withMetadata(headers: HeaderList, metadata: MetadataFields): HeaderList {
  if (metadata.length === 0) return headers;
  const { maxHeaderEntries } = rpcLimits;
  if (metadata.length / 2 <= maxHeaderEntries) return [...headers, ...metadata];
  const text = `too many metadata entries: ${metadata.length / 2} (the limit is ${maxHeaderEntries})`;
  throw new RpcError(RpcStatus.RESOURCE_EXHAUSTED, text);
}

/** Error messages are truncated to this many characters. */
const maxTextLength = 1024;

/** Builds a call's status trailers. Error details are omitted if they don't fit within `maxBytes`. */
export function statusTrailers(controller: MprpcController, maxBytes: number): HeaderList {
  const { status, details } = controller;
  if (status === RpcStatus.OK) return okTrailers;
  const shown = controller.errorText().slice(0, maxTextLength);
  const trailers = ["grpc-status", String(status), "grpc-message", percentEncoded(shown)];
  // Lets a client that sent a compressed request see why it was rejected.
  if (status === RpcStatus.UNIMPLEMENTED) trailers.push("grpc-accept-encoding", "identity");
  if (details.length === 0 || details.length > rpcLimits.maxHeaderEntries) return trailers;
  const encoded = toBase64(encodeStatus(status, shown, details));
  if (encoded.length <= maxBytes / 2) trailers.push("grpc-status-details-bin", encoded);
  return trailers;
}

/** Percent-encodes the UTF-8 bytes of `text`, except printable ASCII other than `%`. */
function percentEncoded(text: string): string {
  if (/^[ -$&-~]*$/.test(text)) return text;
  const bytes = Array.from(Buffer.from(text), (byte) =>
    byte >= 0x20 && byte <= 0x7e && byte !== 0x25
      ? String.fromCharCode(byte)
      : `%${byte.toString(16).toUpperCase().padStart(2, "0")}`,
  );
  return bytes.join("");
}

/** Encodes a `google.rpc.Status`, with each detail as a `google.protobuf.Any`. */
function encodeStatus(status: RpcStatus, text: string, details: readonly ErrorDetail[]): Buffer {
  const writer = new ByteWriter();
  writer.field(0x08, status).byte(0x12).string(text);
  for (const { type, value } of details) {
    writer.byte(0x1a).fork();
    writer.byte(0x0a).string(`type.googleapis.com/${type}`).byte(0x12).bytes(value);
    writer.ldelim();
  }
  return writer.finish();
}
