import { isUtf8 } from "node:buffer";
import type { RpcError } from "../api/status.js";
import { Gatherer } from "../frames/gatherer.js";
import { tooManyFields, undecodable } from "../server/serverErrors.js";

/** protobufjs nests messages 100 deep, and a repeated field takes two levels of JSON. */
const maxDepth = 200;
/** Every shorter integer is exact as a JavaScript number. */
const minUnsafeDigits = 16;

const [quote, backslash, comma, colon, space] = Buffer.from('"\\,: ');
const [openBrace, closeBrace, openBracket, closeBracket] = Buffer.from("{}[]");

/**
 * Splits a request body into the JSON objects that follow each other in it, and enforces the limits before they are
 * parsed. It does not validate them.
 */
export class JsonSplitter {
  readonly #maxFields: number;
  readonly #checkSize: (bytes: number) => RpcError | null;
  readonly #object = new Gatherer();
  #depth = 0;
  #fields = 0;
  #isInString = false;
  #isEscaped = false;
  /** Length so far of the current number or keyword. */
  #tokenBytes = 0;
  /** Start and end offsets in `#object` of the tokens that may be unsafe integers. */
  readonly #longTokens: [start: number, end: number][] = [];

  /** @param checkSize returns the error for an object of this size, or null. */
  constructor(maxFields: number, checkSize: (bytes: number) => RpcError | null) {
    this.#maxFields = maxFields;
    this.#checkSize = checkSize;
  }

  /** Bytes received of the current incomplete object. */
  get incompleteBytes(): number {
    return this.#object.length;
  }

  /**
   * Yields each object that `chunk` completes. Long integers are quoted, because `JSON.parse` would round
   * them.
   * @throws RpcError if the body has anything but objects, or one exceeds a limit.
   */
  *push(chunk: Buffer): Generator<{ text: string; fields: number }> {
    for (let start = 0; start < chunk.length;) {
      if (this.#depth === 0 && chunk[start] !== openBrace) {
        if (chunk[start++]! > space!) throw undecodable("expected a JSON object");
        continue;
      }
      const end = this.#scan(chunk, start);
      const error = this.#checkSize(this.#object.length + end - start);
      if (error !== null) throw error;
      this.#object.append(chunk, start, end, 0);
      if (this.#depth === 0) yield { fields: this.#fields, text: this.#takeText() };
      start = end;
    }
  }

  /** Returns the end of the current object, or of `chunk`. */
  #scan(chunk: Buffer, start: number): number {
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
      if (this.#depth === 0) return at + 1;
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
    if (this.#longTokens.length >= this.#fields) throw undecodable("expected a comma in JSON");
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
      text += `${original.slice(from, start)}"${token}"`;
      from = end;
    }
    return Buffer.from(text + original.slice(from), "latin1").toString();
  }
}
