/**
 * The JSON Lines that `kv export` writes and `kv import` reads. The header and the end line are optional, but only
 * together, so that a truncated export is never taken for a whole one.
 *
 *     {"format":"mprpc-raft-kv","version":1,"revision":42}
 *     {"key":"a","value":"1"}
 *     {"keyBase64":"/w==","valueBase64":"/g==","expiresAt":"2030-01-31T10:00:00.000Z"}
 *     {"end":true}
 */

import { isUtf8 } from "node:buffer";
import { printableJson } from "../../lib/escape.js";
import { quoted } from "./notation.js";

export interface ExportedKey {
  readonly key: Buffer;
  readonly value: Buffer;
  /** The wall time at which the key expires, if it has a TTL. */
  readonly deadlineMs: number | "unknown" | undefined;
}

type Fields = Readonly<Record<string, unknown>>;

const format = "mprpc-raft-kv";
const version = 1;
/** A TTL can reach further than a `Date`, or a year of four digits. */
const maxDeadlineMs = Date.UTC(9999, 11, 31);
const isoTime = /^(\d{4}-\d\d-\d\d)T\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d)$/;

export const endLine = '{"end":true}\n';

export function formatHeader(revision: number): string {
  return `${JSON.stringify({ format, version, revision })}\n`;
}

export function formatKey({ key, value, deadlineMs }: ExportedKey): string {
  const expiresAt =
    typeof deadlineMs === "number"
      ? new Date(Math.min(deadlineMs, maxDeadlineMs)).toISOString()
      : deadlineMs;
  const fields: Record<string, unknown> = {};
  setBytes(fields, "key", key);
  setBytes(fields, "value", value);
  fields["expiresAt"] = expiresAt;
  return `${printableJson(fields)}\n`;
}

function setBytes(fields: Record<string, unknown>, name: string, bytes: Buffer): void {
  if (isUtf8(bytes)) fields[name] = bytes.toString();
  else fields[`${name}Base64`] = bytes.toString("base64");
}

/** Parses one input, line by line. Its errors never quote a value, which may be a secret. */
export class ExportParser {
  #state: "empty" | "afterHeader" | "complete" = "empty";

  /** Returns undefined for a line without a key. @throws Error */
  parse(line: Buffer): ExportedKey | undefined {
    const isFirst = this.#state === "empty";
    if (isFirst && isUtf16(line))
      throw new Error(
        'the input is UTF-16, which ">" writes in Windows PowerShell: convert it to UTF-8, or export with --output FILE',
      );
    if (!isUtf8(line)) throw new Error('invalid UTF-8; put binary data in "valueBase64"');
    // This also removes a byte order mark and a carriage return.
    const text = line.toString().trim();
    if (text === "") return undefined;
    if (isFirst) rejectOtherLayouts(text);
    const fields = parseObject(text);
    if ("format" in fields) this.#begin(fields);
    else if ("end" in fields) this.#end(fields);
    else return this.#parseKey(fields);
    return undefined;
  }

  /** @throws Error if the input is empty or truncated. */
  finish(): void {
    if (this.#state === "empty") throw new Error("the input is empty");
    this.#checkEnded();
  }

  #parseKey(fields: Fields): ExportedKey {
    checkNames(fields, ["key", "keyBase64", "value", "valueBase64", "expiresAt"]);
    if (this.#state === "empty") this.#state = "complete";
    return {
      key: getBytes(fields, "key", "keyBase64"),
      value: getBytes(fields, "value", "valueBase64"),
      deadlineMs: parseDeadline(fields["expiresAt"]),
    };
  }

  #begin(fields: Fields): void {
    if (fields["format"] !== format || fields["version"] !== version)
      throw new Error(`expected the format "${format}" in version ${version}`);
    checkNames(fields, ["format", "version", "revision"]);
    this.#checkEnded();
    this.#state = "afterHeader";
  }

  #end(fields: Fields): void {
    checkNames(fields, ["end"]);
    if (fields["end"] !== true) throw new Error('"end" must be true');
    if (this.#state !== "afterHeader")
      throw new Error("an end line without a header: the start of the export is missing");
    this.#state = "complete";
  }

  #checkEnded(): void {
    if (this.#state === "afterHeader")
      throw new Error("the export has no end line: it has failed, or was truncated");
  }
}

/** Checks for a byte order mark or "{", in either byte order. */
function isUtf16(firstLine: Buffer): boolean {
  return /^(fffe|feff|007b|7b00)/.test(firstLine.toString("hex", 0, 2));
}

function rejectOtherLayouts(firstLine: string): void {
  const expected = "but must have one object per line: convert it with";
  if (firstLine.startsWith("["))
    throw new Error(`the input is a JSON array, ${expected} jq -c ".[]" FILE`);
  if (firstLine === "{")
    throw new Error(`the input is pretty-printed JSON, ${expected} jq -c . FILE`);
}

function parseObject(text: string): Fields {
  if (!text.startsWith("{")) throw new Error('expected an object such as {"key":"k","value":"v"}');
  try {
    return JSON.parse(text) as Fields;
  } catch {
    throw new Error("invalid or truncated JSON");
  }
}

function checkNames(fields: Fields, known: readonly string[]): void {
  const unknown = Object.keys(fields).find((name) => !known.includes(name));
  if (unknown !== undefined)
    throw new Error(`unknown field ${quoted(unknown)}; expected ${known.join(", ")}`);
}

function getBytes(fields: Fields, textName: string, base64Name: string): Buffer {
  const isText = textName in fields;
  if (isText === base64Name in fields)
    throw new Error(`expected either "${textName}" or "${base64Name}"`);
  const name = isText ? textName : base64Name;
  const text = fields[name];
  if (typeof text !== "string") throw new Error(`"${name}" must be a string`);
  // Both of Node's decoders would silently change invalid input.
  const bytes = Buffer.from(text, isText ? "utf8" : "base64");
  if (isText && /\p{Surrogate}/u.test(text))
    throw new Error(`"${name}" has an unpaired surrogate, which UTF-8 can't represent`);
  if (!isText && bytes.toString("base64") !== text)
    throw new Error(`"${name}" must be standard base64, with padding`);
  return bytes;
}

function parseDeadline(expiresAt: unknown): ExportedKey["deadlineMs"] {
  if (expiresAt === undefined || expiresAt === "unknown") return expiresAt;
  const [time = "", day = ""] = (typeof expiresAt === "string" && isoTime.exec(expiresAt)) || [];
  const deadlineMs = Date.parse(time);
  // `Date.parse` takes February 30 for a day in March.
  if (!Number.isNaN(deadlineMs) && new Date(day).toISOString().startsWith(day)) return deadlineMs;
  throw new Error('"expiresAt" must be a time with a zone, such as "2030-01-31T10:00:00Z"');
}
