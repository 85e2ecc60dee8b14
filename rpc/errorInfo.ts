/** The codec of `google.rpc.ErrorInfo`, the standard detail that carries `RpcError.reason` over every transport. */

import protobuf from "protobufjs/minimal.js";
import { getErrorMessage, isError } from "../lib/errors.js";

export const errorInfoType = "google.rpc.ErrorInfo";

interface ErrorInfo {
  readonly reason: string;
  readonly context: Readonly<Record<string, string>>;
}

/** The message holds only strings, so this converts other values. It omits undefined ones, as JSON does. */
export function toErrorInfo(reason: unknown, context: object): ErrorInfo {
  const entries = Object.entries(context).filter(([, value]) => value !== undefined);
  return {
    reason: toText(reason),
    context: Object.fromEntries(entries.map(([key, value]) => [key, toText(value)])),
  };
}

/** Never throws, because that exception would replace the error that the handler is creating. */
function toText(value: unknown): string {
  if (value !== Object(value)) return String(value);
  try {
    const json = JSON.stringify(
      value,
      function (this: Record<string, unknown>, key, item: unknown) {
        // The properties and the `toJSON` of an HTTP or database client's error often contain credentials.
        if (isError(this[key])) return getErrorMessage(this[key]);
        return typeof item === "bigint" ? String(item) : item;
      },
    );
    return json.startsWith('"') ? (JSON.parse(json) as string) : json;
  } catch {
    return "[object Object]"; // A cycle or a function, for example.
  }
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
