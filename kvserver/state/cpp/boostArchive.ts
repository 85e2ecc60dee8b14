import { commandPool } from "../../../cluster/commandHead.js";

/**
 * The subset of the boost::serialization text archive format that the C++ project uses: space-separated
 * tokens. A string is encoded as its length in bytes, one separator and the raw bytes.
 *
 *     22 serialization::archive 18 0 0 3 Put 1 x 3 499 ...
 *     `------- signature ------´ |  | |
 *                          version  tracking and version of the first class
 */

/** ASCII "2". No compact-encoded command starts with this byte. */
export const archiveFirstByte = 0x32;
/** The highest archive version that C++ nodes can read. */
const maxArchiveVersion = 18;

const maxUint32 = 2 ** 32 - 1;

const signature = new TextEncoder().encode("serialization::archive");

/** The input is not a valid archive of the expected type, or a value cannot be encoded as one. */
export class ArchiveError extends Error {
  override readonly name = "ArchiveError";
  readonly code = "ERR_ARCHIVE";
}

/**
 * Parses a text archive. Like Boost, it accepts any whitespace, any class version and trailing data. Unlike Boost, it
 * rejects truncated strings, negative versions and object back-references. Lengths in the input never determine
 * allocation sizes.
 */
export class ArchiveReader {
  readonly version: number;
  readonly #bytes: Uint8Array;
  #at = 0;
  /** Maps each class seen so far to its Boost object-tracking flag. */
  readonly #tracking = new Map<string, boolean>();
  #trackedObjects = 0;

  /** @throws ArchiveError if the archive header is invalid. */
  constructor(bytes: Uint8Array) {
    this.#bytes = bytes;
    if (Buffer.compare(this.string(), signature) !== 0) {
      throw new ArchiveError("not a Boost archive: missing signature");
    }
    this.version = this.integer(0, 65_535);
    if (this.version > maxArchiveVersion) {
      throw new ArchiveError(`unsupported archive version ${this.version}`);
    }
  }

  /** Reads a decimal integer in [min, max]. */
  integer(min: number, max: number): number {
    while (isBlank(this.#bytes[this.#at])) this.#at++;
    const negative = this.#bytes[this.#at] === minus;
    if (negative || this.#bytes[this.#at] === plus) this.#at++;
    const magnitude = this.#digits();
    const value = negative && magnitude > 0 ? -magnitude : magnitude;
    if (value < min || value > max) throw new ArchiveError(`${value} is out of range`);
    return value;
  }

  int32(): number {
    return this.integer(-(2 ** 31), 2 ** 31 - 1);
  }

  /** Reads a string as a zero-copy view. */
  string(): Uint8Array {
    const length = this.integer(0, Number.MAX_SAFE_INTEGER);
    // Any single byte is accepted as the separator after the length.
    const start = this.#at + 1;
    if (length > this.#bytes.length - start) throw new ArchiveError("truncated string");
    this.#at = start + length;
    return this.#bytes.subarray(start, this.#at);
  }

  /**
   * Reads an object's preamble. The first object of each class has a tracking flag and a class version, which is
   * ignored. A tracked object also has an object ID.
   */
  beginObject(className: string): void {
    let tracked = this.#tracking.get(className);
    if (tracked === undefined) {
      tracked = this.integer(0, 1) === 1;
      this.integer(0, maxUint32);
      this.#tracking.set(className, tracked);
    }
    if (!tracked) return;
    // A previously used object ID is a back-reference, with no content after it.
    if (this.integer(0, maxUint32) < this.#trackedObjects) {
      throw new ArchiveError("object back-references are not supported");
    }
    this.#trackedObjects++;
  }

  /** Returns the unread bytes. */
  rest(): Uint8Array {
    return this.#bytes.subarray(this.#at);
  }

  #digits(): number {
    const start = this.#at;
    let value = 0;
    for (let digit = this.#digit(); digit >= 0; digit = this.#digit()) {
      value = value * 10 + digit;
      this.#at++;
    }
    if (this.#at === start) throw new ArchiveError("expected a number");
    if (!Number.isSafeInteger(value)) throw new ArchiveError("number too large");
    return value;
  }

  #digit(): number {
    const byte = this.#bytes[this.#at] ?? 0;
    return byte >= 0x30 && byte <= 0x39 ? byte - 0x30 : -1;
  }
}

const minus = 0x2d;
const plus = 0x2b;

function isBlank(byte: number | undefined): boolean {
  return byte === 0x20 || (byte !== undefined && byte >= 0x09 && byte <= 0x0d);
}

/** Writes a text archive that is byte-identical to Boost's output. */
export class ArchiveWriter {
  readonly #parts: Uint8Array[] = [];
  /** Text buffered since the last string. */
  #text: string;

  constructor(version: number) {
    this.#text = `22 serialization::archive ${version}`;
  }

  integer(value: number): this {
    this.#text += ` ${value}`;
    return this;
  }

  string(bytes: Uint8Array): this {
    this.#parts.push(Buffer.from(`${this.#text} ${bytes.length} `, "latin1"), bytes);
    this.#text = "";
    return this;
  }

  /** Writes the preamble of a class's first object: no tracking, version 0. */
  classInfo(): this {
    return this.integer(0).integer(0);
  }

  /** Appends trailing text, which C++ readers ignore. */
  trailer(text: string): this {
    this.#text += text;
    return this;
  }

  finish(): Uint8Array {
    this.#parts.push(Buffer.from(this.#text, "latin1"));
    const length = this.#parts.reduce((sum, part) => sum + part.length, 0);
    const archive = commandPool.allocate(length);
    let at = 0;
    for (const part of this.#parts) {
      archive.set(part, at);
      at += part.length;
    }
    return archive;
  }
}
