/** A call's status as gRPC trailers: `grpc-status`, `grpc-message` and `grpc-status-details-bin`. */
import { toBase64 } from "../metadata.js";
import { noDetails, RpcStatus, type CallStatus, type ErrorDetail } from "../status.js";
import { ByteWriter } from "../byteWriter.js";
import type { HeaderList } from "../http/transport.js";

export const okTrailers: HeaderList = ["grpc-status", "0"];

export function formatStatus({ status, errorText, details = noDetails }: CallStatus): HeaderList {
  if (status === RpcStatus.OK) return okTrailers;
  const trailers = ["grpc-status", String(status), "grpc-message", percentEncode(errorText)];
  if (details.length > 0)
    trailers.push("grpc-status-details-bin", toBase64(encodeDetails(status, errorText, details)));
  return trailers;
}

/** Encodes the UTF-8 bytes other than printable ASCII, `%`, and spaces at either end, which HTTP/2 forbids. */
export function percentEncode(text: string): string {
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
