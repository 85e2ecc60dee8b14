import { isUtf8 } from "node:buffer";
import { KiB } from "../../lib/bytes.js";
import type { Job } from "../../lib/scheduler.js";
import type { RpcError } from "../status.js";
import { Gatherer } from "../frames/gatherer.js";
import { markLongInteger } from "../protobuf/json.js";
import { tooManyFields, undecodable } from "../server/serverErrors.js";

/** protobufjs nests messages 100 deep, and a repeated field takes two levels of JSON. */
const maxDepth = 200;
/** Every shorter integer is exact as a JavaScript number. */
const minUnsafeDigits = 16;

const scannedBytesPerStep = 64 * KiB;

const [quote, backslash, comma, colon, space] = Buffer.from('"\\,: ');
const [openBrace, closeBrace, openBracket, closeBracket] = Buffer.from("{}[]");

/** JSON that is within the limits. Long integers are marked, because `JSON.parse` would round them. */
export interface JsonText {
  readonly text: string;
  readonly fields: number;
}

/**
 * Splits a request body into the JSON objects that follow each other in it, and enforces the limits before they are
 * parsed. It does not validate them.
 */
export class JsonSplitter {
  readonly #maxFields: number;
  readonly #checkSize: (bytes: number) => RpcError | null;
  readonly #isStream: boolean;
  readonly #object = new Gatherer();
  #objects = 0;
  #depth = 0;
  #fields = 0;
  #isInString = false;
  #isEscaped = false;
  /** Length so far of the current number or keyword. */
  #tokenBytes = 0;
  /** Start and end offsets in `#object` of the tokens that may be unsafe integers. */
  readonly #longTokens: [start: number, end: number][] = [];

  /**
   * @param checkSize returns the error for an object of this size, or null.
   * @param isStream false if the body must have at most one object.
   */
  constructor(maxFields: number, checkSize: (bytes: number) => RpcError | null, isStream: boolean) {
    this.#isStream = isStream;
    this.#maxFields = maxFields;
    this.#checkSize = checkSize;
  }

  /**
   * Checks a complete JSON value. It need not be an object, because well-known types have other mappings.
   * @throws RpcError if it exceeds a limit.
   */
  static *scanValue(bytes: Buffer, maxFields: number): Job<JsonText> {
    const splitter = new JsonSplitter(maxFields, () => null, false);
    for (let start = 0; start < bytes.length; start += scannedBytesPerStep) {
      if (start > 0) yield;
      const chunk = bytes.subarray(start, start + scannedBytesPerStep);
      splitter.#scan(chunk, 0, false);
      splitter.#object.append(chunk, 0, chunk.length, bytes.length);
    }
    if (splitter.#tokenBytes >= minUnsafeDigits) splitter.#addLongToken(bytes.length);
    return { fields: splitter.#fields, text: splitter.#takeText() || "{}" };
  }

  /** Bytes received of the current incomplete object. */
  get incompleteBytes(): number {
    return this.#object.length;
  }

  /**
   * Yields each object that `chunk` completes.
   * @throws RpcError if the body has anything but objects, or one exceeds a limit.
   */
  *push(chunk: Buffer): Generator<JsonText> {
    for (let start = 0; start < chunk.length;) {
      if (this.#depth === 0 && chunk[start] !== openBrace) {
        if (chunk[start++]! > space!) throw undecodable("expected a JSON object");
        continue;
      }
      if (this.#depth === 0 && this.#objects++ > 0 && !this.#isStream)
        throw undecodable("expected one JSON object");
      const end = this.#scan(chunk, start, true);
      const error = this.#checkSize(this.#object.length + end - start);
      if (error !== null) throw error;
      this.#object.append(chunk, start, end, 0);
      if (this.#depth === 0) yield { fields: this.#fields, text: this.#takeText() };
      start = end;
    }
  }

  /** An empty body stands for the empty message, except in a stream. */
  end(): JsonText | null {
    if (this.#object.length > 0) throw undecodable("unexpected end of JSON");
    return this.#objects === 0 && !this.#isStream ? { text: "{}", fields: 0 } : null;
  }

  /** Returns the end of `chunk`, or with `splits` that of the current object if it is earlier. */
  #scan(chunk: Buffer, start: number, splits: boolean): number {
    for (let at = start; at < chunk.length; at++) {
      const byte = chunk[at]!;
      if (this.#isInString) {
        this.#isInString = this.#isEscaped || byte !== quote;
        this.#isEscaped = !this.#isEscaped && byte === backslash;
        continue;
      }
      if (byte === quote) this.#isInString = true;
      else if (byte === openBrace || byte === openBracket) this.#addField(1);
      else if (byte === comma) this.#addField(0);
      else if (byte === closeBrace || byte === closeBracket) this.#depth--;
      else if (byte !== colon && byte > space!) {
        this.#tokenBytes++;
        continue;
      }
      if (this.#tokenBytes >= minUnsafeDigits) this.#addLongToken(this.#object.length + at - start);
      this.#tokenBytes = 0;
      if (this.#depth === 0 && splits) return at + 1;
    }
    return chunk.length;
  }

  #addField(levels: number): void {
    if (++this.#fields > this.#maxFields) throw tooManyFields(this.#maxFields);
    if ((this.#depth += levels) > maxDepth)
      throw undecodable(`JSON is nested more than ${maxDepth} levels deep`);
  }

  #addLongToken(end: number): void {
    // Valid JSON has at most one token per field.
    if (this.#longTokens.length > this.#fields) throw undecodable("expected a comma in JSON");
    this.#longTokens.push([end - this.#tokenBytes, end]);
  }

  #takeText(): string {
    const bytes = this.#object.take();
    if (!isUtf8(bytes)) throw undecodable("JSON is not valid UTF-8");
    const longTokens = this.#longTokens.splice(0);
    this.#fields = 0;
    if (longTokens.length === 0) return bytes.toString();
    // In Latin-1, the offsets of characters are those of bytes.
    const original = bytes.toString("latin1");
    let [text, from] = ["", 0];
    for (const [start, end] of longTokens) {
      const token = original.slice(start, end);
      if (!/^-?\d+$/.test(token)) continue;
      text += `${original.slice(from, start)}${markLongInteger(token)}`;
      from = end;
    }
    return Buffer.from(text + original.slice(from), "latin1").toString();
  }
}
