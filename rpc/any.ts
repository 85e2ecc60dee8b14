import { encodeMessage } from "./byteWriter.js";
import type { NamedCodec } from "./service.js";

/** The fields of a google.protobuf.Any: a serialized message, and a URL that ends with its fully qualified name. */
export interface Any {
  /** For example `type.googleapis.com/shop.v1.Order`. */
  readonly type_url: string;
  /** The message in protobuf's binary encoding. */
  readonly value: Uint8Array;
}

/**
 * Encodes a message as the value of a google.protobuf.Any field.
 * @throws RpcError with INVALID_ARGUMENT if the message can't be encoded.
 */
export function packAny<T, Init>(codec: NamedCodec<T, Init>, message: NoInfer<Init>): Any {
  return {
    type_url: `type.googleapis.com/${codec.fullName}`,
    value: encodeMessage(codec, message),
  };
}

/**
 * Decodes the message in a google.protobuf.Any. Returns null if `any` is null or holds another type.
 * @throws RpcError with INVALID_ARGUMENT if the message can't be decoded.
 */
export function unpackAny<T, Init>(any: Any | null, codec: NamedCodec<T, Init>): T | null {
  if (any === null) return null;
  const fullName = any.type_url.slice(any.type_url.lastIndexOf("/") + 1);
  return fullName === codec.fullName ? codec.decode(any.value) : null;
}
