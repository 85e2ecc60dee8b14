/** The codec of `google.rpc.ErrorInfo`, the standard detail that carries `RpcError.reason` over every transport. */

import protobuf from "protobufjs/minimal.js";

export const errorInfoType = "google.rpc.ErrorInfo";

interface ErrorInfo {
  readonly reason: string;
  readonly context: Readonly<Record<string, string>>;
}

export function encodeErrorInfo({ reason, context }: ErrorInfo): Uint8Array {
  const writer = protobuf.Writer.create().uint32(0x0a).string(reason);
  for (const [key, value] of Object.entries(context))
    writer.uint32(0x1a).fork().uint32(0x0a).string(key).uint32(0x12).string(value).ldelim();
  return writer.finish();
}

/** Returns undefined if the message is malformed. */
export function decodeErrorInfo(message: Uint8Array): ErrorInfo | undefined {
  try {
    const entries = readFields(message, 0x1a).map(
      (entry) => [readString(entry, 0x0a), readString(entry, 0x12)] as const,
    );
    return { reason: readString(message, 0x0a), context: Object.fromEntries(entries) };
  } catch {
    return undefined;
  }
}

function readString(message: Uint8Array, tag: number): string {
  return Buffer.from(readFields(message, tag).at(-1) ?? []).toString();
}

/** Returns the contents of the length-delimited fields with this tag. */
function readFields(message: Uint8Array, wanted: number): Uint8Array[] {
  const reader = protobuf.Reader.create(message);
  const values = [];
  while (reader.pos < reader.len) {
    const tag = reader.uint32();
    if (tag === wanted) values.push(reader.bytes());
    else reader.skipType(tag & 7);
  }
  return values;
}
