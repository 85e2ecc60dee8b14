import { isUint8Array } from "node:util/types";
import { formatValue } from "../lib/errors.js";
import { rpcLimits } from "./options.js";
import { isPlainObject } from "./protobuf/checks.js";
import { RpcError, RpcStatus } from "./status.js";

/** Text or, for a name that ends in `-bin`, bytes or their base64 encoding. */
export type MetadataValue = string | Uint8Array;

/** Name-value pairs, such as another `Metadata`, or an object whose properties hold one value or several. */
export type MetadataInit =
  | Iterable<readonly [name: string, value: MetadataValue]>
  | Readonly<Record<string, MetadataValue | readonly MetadataValue[] | undefined>>;

/**
 * Valid metadata as transports handle it: `[name, value, name, value, …]`, with binary values in unpadded base64. These
 * are also its HTTP headers.
 * @inline
 */
export type MetadataFields = readonly string[];

export const noFields: MetadataFields = Object.freeze([]);

/**
 * The metadata of a call: an ordered multimap with the interface of `Headers`. gRPC's rules apply on every transport:
 *
 * - Names are case-insensitive, and consist of letters, digits, `_`, `-` and `.`. The headers that HTTP, gRPC and
 *   Connect use themselves, such as `content-type` and `grpc-status`, are reserved.
 * - Values are printable ASCII. Leading and trailing spaces are removed.
 * - A name that ends in `-bin` holds bytes. `getBytes` returns them; the other methods return them in base64.
 */
export class Metadata implements Iterable<[name: string, value: string]> {
  /** Replaced on every change, so that copies and transports can share it. */
  #fields = noFields;

  /**
   * Copies `init`. Without it, the metadata is empty.
   * @throws TypeError for an invalid name or value.
   */
  constructor(init?: MetadataInit) {
    if (init !== undefined) this.#fields = init instanceof Metadata ? init.#fields : toFields(init);
  }

  /** For transports: wraps the result of `readMetadata` without validating it again. @internal */
  static fromFields(fields: MetadataFields): Metadata {
    const metadata = new Metadata();
    metadata.#fields = fields;
    return metadata;
  }

  /** For transports. @internal */
  get fields(): MetadataFields {
    return this.#fields;
  }

  /** The number of values. */
  get size(): number {
    return this.#fields.length / 2;
  }

  /** Returns the values of `name` joined by ", " (by "; " for `cookie`), or null if there are none. */
  get(name: string): string | null {
    const key = name.toLowerCase();
    const fields = this.#fields;
    let joined: string | null = null;
    for (let i = 0; i < fields.length; i += 2) {
      if (fields[i] !== key) continue;
      joined = joined === null ? fields[i + 1]! : joined + getSeparator(key) + fields[i + 1]!;
    }
    return joined;
  }

  /** Returns the values of `name` in insertion order, or an empty array if there are none. */
  getAll(name: string): string[] {
    const key = name.toLowerCase();
    return this.#fields.filter((_, i, fields) => i % 2 === 1 && fields[i - 1] === key);
  }

  /** Returns the first value of a `-bin` name, or null if there is none. */
  getBytes(name: `${string}-bin`): Uint8Array | null {
    return this.getAllBytes(name)[0] ?? null;
  }

  /**
   * Returns all values of a `-bin` name, in insertion order.
   * @throws TypeError if `name` does not end in `-bin`.
   */
  getAllBytes(name: `${string}-bin`): Uint8Array[] {
    if (!isBinary(name.toLowerCase()))
      throw new TypeError(`metadata ${name} holds text: use get() or getAll()`);
    return this.getAll(name).map((value) => Buffer.from(value, "base64"));
  }

  /** Returns whether `name` has at least one value, which may be empty. */
  has(name: string): boolean {
    return this.get(name) !== null;
  }

  /** Replaces all values of `name`. @throws TypeError for an invalid name or value. */
  set(name: string, value: MetadataValue): void {
    const field = toField(name, value);
    this.delete(name);
    this.#fields = this.#fields.concat(field);
  }

  /** Adds a value after the existing ones. @throws TypeError for an invalid name or value. */
  append(name: string, value: MetadataValue): void {
    this.#fields = this.#fields.concat(toField(name, value));
  }

  /** Removes all values of `name`, if there are any. */
  delete(name: string): void {
    const key = name.toLowerCase();
    this.#fields = this.#fields.filter((_, i, fields) => fields[i - (i % 2)] !== key);
  }

  /** Yields one pair per value, in insertion order. */
  *[Symbol.iterator](): IterableIterator<[name: string, value: string]> {
    const fields = this.#fields;
    for (let i = 0; i < fields.length; i += 2) yield [fields[i]!, fields[i + 1]!];
  }

  /** Returns one pair per value, in a form that the constructor accepts. */
  toJSON(): [name: string, value: string][] {
    return [...this];
  }

  [Symbol.for("nodejs.util.inspect.custom")](): unknown {
    return this.toJSON();
  }
}

/** Setting one of these would corrupt the response on at least one transport. */
const reservedNames: ReadonlySet<string> = new Set([
  "accept-encoding",
  "connect-accept-encoding",
  "connect-content-encoding",
  "connect-protocol-version",
  "connect-timeout-ms",
  "connection",
  "content-encoding",
  "content-length",
  "content-type",
  "grpc-accept-encoding",
  "grpc-encoding",
  "grpc-message",
  "grpc-message-type",
  "grpc-status",
  "grpc-status-details-bin",
  "grpc-timeout",
  "host",
  "http2-settings",
  "keep-alive",
  "proxy-connection",
  "te",
  "trailer",
  "transfer-encoding",
  "upgrade",
]);

const namePattern = /^[\w.-]+$/;
const textPattern = /^[ -~]*$/;

export function isBinary(name: string): boolean {
  return name.endsWith("-bin");
}

/** Returns what joins the values of a repeated header. HTTP/2 may split `cookie` at each "; " (RFC 9113, 8.2.3). */
function getSeparator(name: string): string {
  return name === "cookie" ? "; " : ", ";
}

/** What each byte of a cookie becomes. */
const cookieEscapes = Array.from({ length: 256 }, (_, byte) => {
  const character = String.fromCharCode(byte).replace("\t", " ");
  return textPattern.test(character) ? character : `%${byte.toString(16).padStart(2, "0")}`;
});

/** Percent-encodes the bytes that metadata can't hold. Browsers send them, and cookie parsers decode the result. */
function escapeCookies(value: string): string {
  if (textPattern.test(value)) return value.trim();
  let escaped = "";
  for (const byte of Buffer.from(value, "latin1")) escaped += cookieEscapes[byte]!;
  return escaped.trim();
}

/** Encodes as unpadded base64, as gRPC recommends. */
export function toBase64({ buffer, byteOffset, length }: Uint8Array): string {
  const padded = Buffer.from(buffer, byteOffset, length).toString("base64");
  return padded.slice(0, Math.ceil((length * 4) / 3));
}

/** Returns padded or unpadded base64 without its padding, or null if it is invalid. */
function stripPadding(base64: string): string | null {
  const digits = /^([A-Za-z0-9+/]*)={0,2}$/.exec(base64)?.[1];
  return digits === undefined || digits.length % 4 === 1 ? null : digits;
}

function toField(name: string, value: MetadataValue): [string, string] {
  if (typeof name !== "string" || !namePattern.test(name)) {
    const rule = `use only letters, digits, "_", "-" and "."`;
    throw new TypeError(`invalid metadata name ${formatValue(name)}: ${rule}`);
  }
  const key = name.toLowerCase();
  if (reservedNames.has(key))
    throw new TypeError(`metadata name ${key} is reserved by the transport: choose another name`);
  // The errors omit the value, which may be a credential.
  if (isBinary(key)) {
    if (isUint8Array(value)) return [key, toBase64(value)];
    const digits = typeof value === "string" ? stripPadding(value) : null;
    if (digits !== null) return [key, digits];
    throw new TypeError(`the value of metadata ${key} must be a Uint8Array or a base64 string`);
  }
  if (typeof value === "string" && textPattern.test(value)) return [key, value.trim()];
  throw new TypeError(
    `the value of metadata ${key} must be a string of printable ASCII; to send other data, pass a Uint8Array under a name that ends in -bin`,
  );
}

function rejectInit(): never {
  throw new TypeError("metadata must be a plain object or name-value pairs");
}

function toFields(init: MetadataInit): MetadataFields {
  if (typeof init === "object" && init !== null && Symbol.iterator in init)
    return [...init].flatMap((pair) =>
      Array.isArray(pair) && pair.length === 2 ? toField(pair[0], pair[1]) : rejectInit(),
    );
  // The content of a promise, or of a class with getters, is not in its own properties.
  if (!isPlainObject(init)) return rejectInit();
  return Object.entries(init).flatMap(([name, values = []]) =>
    [values].flat().flatMap((value) => toField(name, value)),
  );
}

/**
 * Extracts the metadata from received headers, given as `[name, value, …]`. Drops reserved and invalid ones, as gRPC
 * permits, so that whatever a handler receives is safe to forward over any transport. Cookies become one entry.
 */
export function readMetadata(headers: readonly string[]): MetadataFields {
  const fields: string[] = [];
  const cookies: string[] = [];
  for (let i = 0; i < headers.length; i += 2) {
    const value = headers[i + 1]!;
    if (!namePattern.test(headers[i]!)) continue;
    const name = headers[i]!.toLowerCase();
    if (reservedNames.has(name)) continue;
    if (!isBinary(name)) {
      if (name === "cookie") cookies.push(escapeCookies(value));
      else if (textPattern.test(value)) fields.push(name, value.trim());
      continue;
    }
    // A proxy may have joined several values with commas, which base64 does not contain. One surplus value is
    // enough for `checkEntryCount`, so don't split off thousands.
    const maxParts = Math.max(0, rpcLimits.maxHeaderEntries - fields.length / 2) + 1;
    for (const part of value.split(",", maxParts)) {
      const digits = stripPadding(part.trim());
      if (digits !== null) fields.push(name, digits);
    }
  }
  if (cookies.length > 0) fields.push("cookie", cookies.join("; "));
  return fields;
}

/** Returns an error if there are more entries than a request or reply may carry, otherwise null. */
export function checkEntryCount({ length }: MetadataFields): RpcError | null {
  const { maxHeaderEntries } = rpcLimits;
  if (length / 2 <= maxHeaderEntries) return null;
  const text = `too many metadata entries: ${length / 2} (the limit is ${maxHeaderEntries})`;
  return new RpcError(RpcStatus.RESOURCE_EXHAUSTED, text);
}
