import { isUint8Array } from "node:util/types";
import { equalBytes, noBytes } from "../lib/bytes.js";
import { messageOf, shown } from "../lib/errors.js";
import {
  endOfKeys,
  prefixRange,
  type KvEntry as StoredEntry,
  type Range,
} from "../proto/keyValue.js";
import { keepBytes } from "../rpc/api/handCodec.js";
import { rpcLimits } from "../rpc/options.js";
import type { ValueCodec } from "./codecs.js";
import { checkOptions, ClerkError } from "./errors.js";

/** Strings are encoded as UTF-8. Keys are ordered by their bytes. */
export type Key = string | Uint8Array;

/**
 * The keys that begin with `prefix`, or those from `from` up to, but not including, `to`. Without `to`
 * the range has no end. All keys: `{ prefix: "" }`.
 */
export type KeyRange =
  | { readonly prefix: Key; readonly from?: never; readonly to?: never }
  | { readonly from: Key; readonly to?: Key | undefined; readonly prefix?: never }
  | { readonly to: Key; readonly from?: Key | undefined; readonly prefix?: never };

const rangeNames: Record<keyof KeyRange, true> = { prefix: true, from: true, to: true };

/** A key with everything that the store knows of it. */
export interface KeyValue<Value> {
  /** Decoded as UTF-8. */
  readonly key: string;
  /** For keys that are no text. */
  readonly keyBytes: Buffer;
  /** Reading it throws `error`, if there is one. */
  readonly value: Value;
  /**
   * UNDECODABLE, if the codec rejected the value. Only `list` and `watch` yield such entries, so that one malformed
   * value does not hide all others. Other reads reject with this error.
   */
  readonly error?: ClerkError;
  /** The revision that last changed the key. */
  readonly revision: number;
  /** The revision that created the key. */
  readonly createRevision: number;
  /** How often the key was written since it was created, from 1 on. */
  readonly version: number;
  /**
   * How long the key will still live, if it was put with a `ttlMs`. Undefined, too, when a past
   * revision was read.
   */
  readonly ttlMs: number | undefined;
  /** The id of the lease that the key belongs to. */
  readonly lease: Buffer | undefined;
  /**
   * Only if the read had a `maxAgeMs`: the entry was up to date at most so many milliseconds before the call
   * arrived.
   */
  readonly ageMs?: number;
}

/** Translates between an application and the store: the keys below a prefix, and values by a codec. */
export class View<In, Out> {
  readonly #prefix: Uint8Array;
  readonly #codec: ValueCodec<In, Out>;

  constructor(prefix: Uint8Array, codec: ValueCodec<In, Out>) {
    this.#prefix = prefix;
    this.#codec = codec;
  }

  below(prefix: Key): View<In, Out> {
    return new View(Buffer.from(this.key(prefix, "prefix")), this.#codec);
  }

  withCodec<OtherIn, OtherOut>(codec: ValueCodec<OtherIn, OtherOut>): View<OtherIn, OtherOut> {
    return new View(this.#prefix, codec);
  }

  // --- to the store

  key(key: Key, name = "key"): Uint8Array {
    const bytes = toBytes(key, name);
    return this.#prefix.length === 0 ? bytes : Buffer.concat([this.#prefix, bytes]);
  }

  range(target: Key | KeyRange): Range {
    if (typeof target !== "object" || isUint8Array(target))
      return { key: this.key(target), end: noBytes };
    checkOptions("a key range", target, rangeNames);
    const { prefix, from, to } = target;
    // Otherwise a mistake such as `{ prefix: undefined }` would delete all keys.
    if ((prefix === undefined) === (from === undefined && to === undefined))
      throw new ClerkError("INVALID_ARGUMENT", "a range needs either a prefix, or from or to");
    if (prefix !== undefined) return prefixRange(this.key(prefix, "prefix"));
    const end = to === undefined ? prefixRange(this.#prefix).end : this.#end(to);
    return { key: this.key(from === undefined ? noBytes : from, "from"), end };
  }

  /** In a request, an empty end and an end of one zero byte have other meanings. */
  #end(to: Key): Uint8Array {
    const end = this.key(to, "to");
    if (end.length > 0 && !equalBytes(end, endOfKeys)) return end;
    throw new ClerkError("INVALID_ARGUMENT", "there is no key before `to`");
  }

  encode(value: In): Uint8Array {
    try {
      return toBytes(this.#codec.encode(value), "value");
    } catch (error) {
      if (error instanceof ClerkError) throw error;
      throw new ClerkError("INVALID_ARGUMENT", `the codec failed: ${messageOf(error)}`, {
        cause: error,
      });
    }
  }

  // --- from the store

  /** @param key relative to the prefix. */
  decode(key: Key, value: Uint8Array): Out {
    try {
      return this.#codec.decode(ownBytes(value));
    } catch (cause) {
      throw this.#undecodable(key, cause);
    }
  }

  /** @throws ClerkError UNDECODABLE */
  entry(stored: StoredEntry, ageMs?: number): KeyValue<Out> {
    const entry = this.streamedEntry(stored, ageMs);
    if (entry.error !== undefined) throw entry.error;
    return entry;
  }

  /** As `entry`, but a decoding error is thrown only when the value is read. */
  streamedEntry(stored: StoredEntry, ageMs?: number): KeyValue<Out> {
    try {
      return this.entryOf(stored, this.#codec.decode(ownBytes(stored.value)), ageMs);
    } catch (cause) {
      const entry = this.entryOf(stored, undefined, ageMs);
      return withError(entry, this.#undecodable(entry.keyBytes, cause));
    }
  }

  #undecodable(key: Key, cause: unknown): ClerkError {
    const explanation = `key ${shown(Buffer.from(this.key(key)).toString())}: ${messageOf(cause)}`;
    return new ClerkError("UNDECODABLE", explanation, { cause, key: Buffer.from(key).toString() });
  }

  entryOf<Value>(stored: StoredEntry, value: Value, ageMs?: number): KeyValue<Value> {
    const { length } = this.#prefix;
    const keyBytes = pooledCopy(length === 0 ? stored.key : stored.key.subarray(length));
    const entry = {
      key: keyBytes.toString("utf8"),
      keyBytes,
      value,
      revision: stored.modRevision,
      createRevision: stored.createRevision,
      version: stored.version,
      ttlMs: stored.ttlMs === 0 ? undefined : stored.ttlMs,
      lease: stored.lease.length === 0 ? undefined : Buffer.from(stored.lease),
    };
    return ageMs === undefined ? entry : { ...entry, ageMs };
  }
}

/** A copy of `fields` with `error`, and with a `value` that throws it. */
export function withError<Fields extends object>(
  fields: Fields,
  error: ClerkError,
): Omit<Fields, "value"> & { readonly value: never; readonly error: ClerkError } {
  return {
    ...fields,
    error,
    get value(): never {
      throw error;
    },
  };
}

export function toBytes(data: Key, name: string): Uint8Array {
  if (typeof data === "string") return utf8Of(data);
  if (isUint8Array(data)) return data;
  throw new ClerkError("INVALID_ARGUMENT", `${name} must be a string or a Uint8Array`);
}

/** Up to this length a loop encodes ASCII faster than native code does: a usual key in a third of the time. */
const maxShortText = 64;

function utf8Of(text: string): Buffer {
  if (text.length > maxShortText) return Buffer.from(text, "utf8");
  const bytes = Buffer.allocUnsafe(text.length);
  for (let i = 0; i < text.length; i++) {
    const code = text.charCodeAt(i);
    if (code > 0x7f) return Buffer.from(text, "utf8");
    bytes[i] = code;
  }
  return bytes;
}

/** As `Buffer.from`, without its checks of what kind of thing it is given. */
function pooledCopy(bytes: Uint8Array): Buffer {
  const copy = Buffer.allocUnsafe(bytes.length);
  copy.set(bytes);
  return copy;
}

/**
 * Received bytes, for the application to keep. Small values are copied into Node's shared pool, which
 * costs less than memory of their own.
 */
function ownBytes(value: Uint8Array): Buffer {
  if (value.length < rpcLimits.minZeroCopyBytes) return pooledCopy(value);
  const { buffer, byteOffset, length } = keepBytes(value);
  return Buffer.from(buffer, byteOffset, length);
}
