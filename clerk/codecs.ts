import { isPromise } from "node:util/types";

/** Converts between application values and the bytes that are stored. */
export interface ValueCodec<In, Out = In> {
  /** Returns the bytes to store; a string is encoded as UTF-8. If it throws, the call fails with INVALID_ARGUMENT. */
  encode(value: In): string | Uint8Array;
  /**
   * Parses a stored value. The codec owns `bytes` and may retain them. If it throws, the read fails with UNDECODABLE.
   */
  decode(bytes: Buffer): Out;
}

/** The default codec: values are bytes, and strings are encoded as UTF-8. */
export const bytes: ValueCodec<string | Uint8Array, Buffer> = {
  encode: (value) => value,
  decode: (value) => value,
};

/** Values are UTF-8 strings. */
export const text: ValueCodec<string> = {
  encode: (value) => value,
  decode: (value) => value.toString("utf8"),
};

/** Values are stored as JSON. Decoded values are not validated against `T`. */
export function json<T>(): ValueCodec<T> {
  return {
    encode(value) {
      // A promise would silently serialize as {}.
      if (isPromise(value)) throw new TypeError("value is a promise (missing await?)");
      const encoded = JSON.stringify(value) as string | undefined;
      if (encoded === undefined) throw new TypeError("value is not JSON-serializable");
      return encoded;
    },
    decode: (value) => JSON.parse(value.toString("utf8")) as T,
  };
}
