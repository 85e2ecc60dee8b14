import { ByteWriter } from "../../rpc/byteWriter.js";
import { RpcError, RpcStatus, type Codec } from "../../rpc/index.js";

/** @param borrows whether the writer may reference large fields instead of copying them. */
export function encode<T, Init>(codec: Codec<T, Init>, message: Init, borrows = false): Buffer {
  const writer = new ByteWriter(1, borrows);
  codec.encode(message, writer);
  return writer.finish();
}

/** Encodes and decodes `message`. */
export function roundTrip<T, Init>(codec: Codec<T, Init>, message: Init): T {
  return codec.decode(Uint8Array.from(encode(codec, message)));
}

/** Returns the INVALID_ARGUMENT message from decoding `bytes`, or null if decoding succeeds. */
export function getDecodeError(
  codec: Pick<Codec<unknown>, "decode">,
  bytes: Uint8Array,
): string | null {
  try {
    codec.decode(bytes);
    return null;
  } catch (error) {
    if (error instanceof RpcError && error.status === RpcStatus.INVALID_ARGUMENT)
      return error.message;
    throw error;
  }
}
