import { freshBytes } from "../store/freshBytes.js";

/**
 * The text archives of boost::serialization, as far as the C++ project uses them: tokens with one space
 * between them. A string is its length in bytes, one separator and the raw bytes.
 *
 *     22 serialization::archive 18 0 0 3 Put 1 x 3 499 ...
 *     `------- signature ------´ |  | |
 *                          version  tracking and version of the first class
 */

/** "2". No command in the compact encoding begins with this byte. */
export const archiveFirstByte = 0x32;
/** The newest archive version that C++ nodes read. */
const maxArchiveVersion = 18;

const maxUint32 = 2 ** 32 - 1;

const signature = new TextEncoder().encode("serialization::archive");

/** The bytes are not an archive, or not one of the expected content. */
export class ArchiveError extends Error {
  override readonly name = "ArchiveError";
  readonly code = "ERR_ARCHIVE";
}

/**
 * Reads token after token. Like Boost it accepts any white space, any version of a class, and anything
 * after the last value. Unlike Boost it refuses what no writer produces: a last string that is cut off,
 * a negative version, and a reference to an earlier object. No length in the archive reserves memory.
 */
export class ArchiveReader {
  readonly #bytes: Uint8Array;
  readonly #version: number;
  #at = 0;
  /** For each class that has occurred: whether Boost tracks its objects. */
  readonly #tracking = new Map<string, boolean>();
  #trackedObjects = 0;

  /** @throws ArchiveError when `bytes` does not begin as an archive does. */
  constructor(bytes: Uint8Array) {
    this.#bytes = bytes;
    if (Buffer.compare(this.string(), signature) !== 0) {
      throw new ArchiveError("not a Boost archive: the signature is missing");
    }
    this.#version = this.integer(0, 65_535);
    if (this.#version > maxArchiveVersion) {
      throw new ArchiveError(`archive version ${this.#version} is not supported`);
    }
  }

  /** A decimal integer in [min, max]. */
  integer(min: number, max: number): number {
    this.#skipBlanks();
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

  /** A view of the string's bytes. */
  string(): Uint8Array {
    const length = this.integer(0, Number.MAX_SAFE_INTEGER);
    // One byte of any kind separates length and content.
    const start = this.#at + 1;
    if (length > this.#bytes.length - start) throw new ArchiveError("a string is cut off");
    this.#at = start + length;
    return this.#bytes.subarray(start, this.#at);
  }

  /**
   * Reads the tokens before an object. The first object of a class is preceded by whether Boost tracks
   * the class, and by the version of the class, which is ignored. A tracked object also has a number.
   */
  beginObject(className: string): void {
    let tracked = this.#tracking.get(className);
    if (tracked === undefined) {
      tracked = this.integer(0, 1) === 1;
      this.integer(0, maxUint32);
      this.#tracking.set(className, tracked);
    }
    if (!tracked) return;
    // The number of an earlier object refers to that object, and no content follows.
    if (this.integer(0, maxUint32) < this.#trackedObjects) {
      throw new ArchiveError("an object refers to an earlier one");
    }
    this.#trackedObjects++;
  }

  /** The number of items in a collection. */
  count(): number {
    return this.integer(0, 2 ** 31 - 1);
  }

  /** Reads the version of a collection's items. Archives have it from version 4 on. */
  itemVersion(): void {
    if (this.#version >= 4) this.integer(0, maxUint32);
  }

  /** The bytes that were not read. */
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
    if (this.#at === start) throw new ArchiveError("a number is missing");
    if (!Number.isSafeInteger(value)) throw new ArchiveError("a number is too large");
    return value;
  }

  #digit(): number {
    const byte = this.#bytes[this.#at] ?? 0;
    return byte >= 0x30 && byte <= 0x39 ? byte - 0x30 : -1;
  }

  #skipBlanks(): void {
    while (isBlank(this.#bytes[this.#at])) this.#at++;
  }
}

const minus = 0x2d;
const plus = 0x2b;

function isBlank(byte: number | undefined): boolean {
  return byte === 0x20 || (byte !== undefined && byte >= 0x09 && byte <= 0x0d);
}

/** Writes token after token, byte for byte as Boost does. */
export class ArchiveWriter {
  readonly #parts: Uint8Array[] = [];
  /** The tokens since the last string. */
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

  /** Writes the tokens before the first object of a class: no tracking, version 0. */
  classInfo(): this {
    return this.integer(0).integer(0);
  }

  /** Adds text that C++ readers ignore. */
  trailer(text: string): this {
    this.#text += text;
    return this;
  }

  finish(): Uint8Array {
    this.#parts.push(Buffer.from(this.#text, "latin1"));
    const length = this.#parts.reduce((sum, part) => sum + part.length, 0);
    const archive = freshBytes(length);
    let at = 0;
    for (const part of this.#parts) {
      archive.set(part, at);
      at += part.length;
    }
    return archive;
  }
}
