import { isPromise } from "node:util/types";

/** How a namespace turns the values of an application into bytes, and back. */
export interface ValueCodec<In, Out = In> {
  encode(value: In): string | Uint8Array;
  /** `bytes` belong to the caller, and may be kept. */
  decode(bytes: Buffer): Out;
}

/** Values are bytes; strings are encoded as UTF-8. This is how a Clerk begins. */
export const bytes: ValueCodec<string | Uint8Array, Buffer> = {
  encode: (value) => value,
  decode: (value) => value,
};

/** Values are strings. */
export const text: ValueCodec<string> = {
  encode: (value) => value,
  decode: (value) => value.toString("utf8"),
};

/** Values are kept as JSON. `T` is not checked when a value is read. */
export function json<T>(): ValueCodec<T> {
  return {
    encode(value) {
      // Its JSON would be {}.
      if (isPromise(value)) throw new TypeError("the value is a promise: await it first");
      const encoded = JSON.stringify(value) as string | undefined;
      if (encoded === undefined) throw new TypeError("JSON has no such value");
      return encoded;
    },
    decode: (value) => JSON.parse(value.toString("utf8")) as T,
  };
}
