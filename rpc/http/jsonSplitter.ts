import { isUtf8 } from "node:buffer";
import { KiB, emptyBuffer } from "../../lib/bytes.js";
import { runToEnd, type Job } from "../../lib/scheduler.js";
import { Gatherer } from "../frames/gatherer.js";
import type { MessageFramesOwner } from "../grpc/messageFrames.js";
import { markLongInteger } from "../protobuf/json.js";
import { tooManyFields, undecodable } from "../server/serverErrors.js";
import type { RpcError } from "../status.js";
import type { BodySplitter } from "./dialect.js";

/** Messages nest up to 100 deep, and a repeated field takes two levels of JSON. */
const maxDepth = 200;
/** A JavaScript number represents any integer with fewer digits than this exactly. */
const minUnsafeDigits = 16;
/** RFC 8259 §6. */
const numberPattern = /^-?(0|[1-9]\d*)(\.\d+)?(e[+-]?\d+)?$/i;

const scannedBytesPerStep = 64 * KiB;

const [quote, backslash, comma, colon, space] = Buffer.from('"\\,: ');
const [openBrace, closeBrace, openBracket, closeBracket] = Buffer.from("{}[]");

/** JSON that is within the limits. Long integers are marked, because `JSON.parse` would round them. */
export interface JsonText {
  readonly text: string;
  readonly fields: number;
}

/**
 * Checks a complete JSON value against the limits, without validating it. It need not be an object, because well-known
 * types have other mappings.
 * @throws RpcError if it exceeds a limit, or has a duplicate key, of which `JSON.parse` would keep the last.
 */
export function* scanJson(bytes: Buffer, maxFields: number): Job<JsonText> {
  const scanner = new JsonScanner(maxFields);
  for (let start = 0; start < bytes.length; start += scannedBytesPerStep) {
    if (start > 0) yield;
    scanner.scan(bytes, start, Math.min(bytes.length, start + scannedBytesPerStep), false);
  }
  return scanner.toText(bytes);
}

/** Parses text in the same way as a request body, for `fromJson`. */
export function parseJson(text: string): unknown {
  return JSON.parse(runToEnd(scanJson(Buffer.from(text), Infinity)).text);
}

/** Splits a request body into the JSON objects that follow each other in it. */
export class JsonSplitter implements BodySplitter {
  readonly #owner: MessageFramesOwner;
  readonly #isStream: boolean;
  readonly #object = new Gatherer();
  /** Null between two objects. */
  #scanner: JsonScanner | null = null;
  #objects = 0;

  /** @param isStream false if the body must have at most one object. */
  constructor(owner: MessageFramesOwner, isStream: boolean) {
    this.#owner = owner;
    this.#isStream = isStream;
  }

  get incompleteBytes(): number {
    return this.#object.length;
  }

  push(bytes: Buffer, start: number, end: number): void {
    try {
      for (let at = start; at < end;)
        at = this.#scanner === null && bytes[at]! <= space! ? at + 1 : this.#read(bytes, at, end);
    } catch (error) {
      this.#owner.onBadFrame(error as RpcError);
    }
  }

  /** An empty body stands for the empty message, except in a stream. */
  end(): void {
    if (this.#scanner !== null) this.#owner.onBadFrame(undecodable("unexpected end of JSON"));
    else if (this.#objects === 0 && !this.#isStream)
      this.#owner.onMessage(emptyBuffer, 0, 0, false);
  }

  /** Returns the end of the current object, or `limit`. */
  #read(bytes: Buffer, start: number, limit: number): number {
    if (this.#scanner === null) {
      if (bytes[start] !== openBrace) throw undecodable("expected a JSON object");
      if (this.#objects++ > 0 && !this.#isStream) throw undecodable("expected one JSON object");
      this.#scanner = new JsonScanner(Infinity);
    }
    const end = this.#scanner.scan(bytes, start, limit, true);
    const error = this.#owner.checkSize(this.#object.length + end - start);
    if (error !== null) throw error;
    if (this.#scanner.depth === 0) this.#scanner = null;
    if (this.#scanner === null && this.#object.length === 0)
      this.#owner.onMessage(bytes, start, end, false);
    else {
      this.#object.append(bytes, start, end, 0);
      const { length } = this.#object;
      if (this.#scanner === null) this.#owner.onMessage(this.#object.take(), 0, length, false);
    }
    return end;
  }
}

/** Follows the nesting of one value. */
class JsonScanner {
  depth = 0;
  readonly #maxFields: number;
  #fields = 0;
  #isInString = false;
  #isEscaped = false;
  /** Length so far of the current number or keyword. */
  #tokenBytes = 0;
  /** Start and end offsets of the tokens that may be unsafe integers. */
  readonly #longTokens: [start: number, end: number][] = [];
  /** The offset of the last opening quote. */
  #stringStart = 0;
  /** True from an opening brace or a comma to the end of the next string. Valid JSON has no key elsewhere. */
  #expectsKey = false;
  /** The keys so far of each open object, and null for each open array. */
  readonly #keys: (Set<string> | null)[] = [];

  constructor(maxFields: number) {
    this.#maxFields = maxFields;
  }

  /** Returns `end`. If `splits` is set and the JSON value ends before that, returns the end of the value instead. */
  scan(chunk: Buffer, start: number, end: number, splits: boolean): number {
    for (let at = start; at < end; at++) {
      const byte = chunk[at]!;
      if (this.#isInString) {
        this.#isInString = this.#isEscaped || byte !== quote;
        this.#isEscaped = !this.#isEscaped && byte === backslash;
        if (!this.#isInString && this.#expectsKey) this.#addKey(chunk, at);
        continue;
      }
      if (byte === quote) this.#isInString = true;
      else if (byte === openBrace || byte === openBracket) this.#addField(1);
      else if (byte === comma) this.#addField(0);
      else if (byte === closeBrace || byte === closeBracket) this.depth--;
      else if (byte !== colon && byte > space!) {
        this.#tokenBytes++;
        continue;
      }
      if (!splits) this.#trackKeys(byte, at);
      if (this.#tokenBytes >= minUnsafeDigits && !splits) this.#addLongToken(at);
      this.#tokenBytes = 0;
      if (this.depth === 0 && splits) return at + 1;
    }
    return end;
  }

  #trackKeys(byte: number, at: number): void {
    if (byte === quote) this.#stringStart = at;
    else if (byte === openBrace) this.#keys.push(new Set());
    else if (byte === openBracket) this.#keys.push(null);
    else if (byte === closeBrace || byte === closeBracket) this.#keys.pop();
    if (byte === openBrace || byte === comma) this.#expectsKey = true;
  }

  #addKey(bytes: Buffer, end: number): void {
    this.#expectsKey = false;
    const keys = this.#keys.at(-1);
    if (!keys) return;
    const text = bytes.toString("utf8", this.#stringStart + 1, end);
    const key: string = text.includes("\\") ? JSON.parse(`"${text}"`) : text;
    if (keys.has(key))
      throw undecodable(`duplicate key ${JSON.stringify(key.slice(0, 100))} in JSON`);
    keys.add(key);
  }

  #addField(levels: number): void {
    if (++this.#fields > this.#maxFields) throw tooManyFields(this.#maxFields);
    if ((this.depth += levels) > maxDepth)
      throw undecodable(`JSON is nested more than ${maxDepth} levels deep`);
  }

  #addLongToken(end: number): void {
    // Valid JSON has at most one token per field.
    if (this.#longTokens.length > this.#fields) throw undecodable("expected a comma in JSON");
    this.#longTokens.push([end - this.#tokenBytes, end]);
  }

  toText(bytes: Buffer): JsonText {
    if (this.#tokenBytes >= minUnsafeDigits) this.#addLongToken(bytes.length);
    if (!isUtf8(bytes)) throw undecodable("JSON is not valid UTF-8");
    const [longTokens, fields] = [this.#longTokens, this.#fields];
    if (longTokens.length === 0) return { text: bytes.toString() || "{}", fields };
    // Latin-1 has one character per byte, so the tokens' byte offsets are also offsets in this string.
    const original = bytes.toString("latin1");
    let [text, from] = ["", 0];
    for (const [start, end] of longTokens) {
      const token = original.slice(start, end);
      if (!Number.isInteger(Number(token)) || !numberPattern.test(token)) continue;
      text += `${original.slice(from, start)}${markLongInteger(token)}`;
      from = end;
    }
    return { text: Buffer.from(text + original.slice(from), "latin1").toString(), fields };
  }
}
