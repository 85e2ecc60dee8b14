/**
 * Keeps the fields that a schema does not declare, so that a message survives a program with an older schema. They are
 * stored in the wire format under an enumerable symbol, which a spread copies and JSON omits.
 */

import { maxVarintBytes } from "../../lib/varint.js";
import { ByteWriter } from "../byteWriter.js";
import type { MessageReader } from "../messageReader.js";
import type { FieldInfo, MessageClass } from "./message.js";

const keys = new Map<string, symbol>();

/**
 * Returns the property for a type's unknown fields. Only copies of the same declaration share it, because in any other
 * type, the same field numbers may mean something else.
 */
export function getUnknownKey(fullName: string, fields: readonly FieldInfo[]): symbol {
  const declaration = [fullName, ...fields.map(({ name }) => name).sort()].join();
  if (!keys.has(declaration)) keys.set(declaration, Symbol("unknownFields"));
  return keys.get(declaration)!;
}

/** Up to this size a loop is faster than `set`, which needs a view of the input. */
const maxLoopCopyBytes = 64;

/** The latest run of adjacent unknown fields in the input, which its message does not have yet. */
const run = { message: null as object | null, key: Symbol(), start: 0, end: 0 };

/**
 * The messages of the current decoding whose unknown fields are not adjacent. Their parts are joined only at its end: a
 * nested message may occur any number of times, and joining them after each would take quadratic time.
 */
const scattered = new Map<object, { readonly key: symbol; readonly parts: Uint8Array[] }>();

function addPart(message: object, key: symbol, part: Uint8Array): void {
  const holder = message as Record<symbol, Uint8Array | undefined>;
  const first = holder[key];
  if (first === undefined) holder[key] = part;
  else if (scattered.has(message)) scattered.get(message)!.parts.push(part);
  else scattered.set(message, { key, parts: [first, part] });
}

/** The fields are copied, because the input may be a receive buffer. */
function copyRun(reader: MessageReader): Uint8Array {
  const { start, end } = run;
  const input = reader.buf;
  const copy = Buffer.allocUnsafe(end - start);
  if (end - start > maxLoopCopyBytes) copy.set(reader.raw(start, end));
  else for (let at = start; at < end; at++) copy[at - start] = input[at]!;
  return copy;
}

function endRun(reader: MessageReader): void {
  if (run.message === null) return;
  addPart(run.message, run.key, copyRun(reader));
  run.message = null;
}

/** Keeps the field from `start` to the reader's position. @internal */
export function keepUnknown(
  reader: MessageReader,
  message: object,
  type: MessageClass,
  start: number,
): void {
  if (message !== run.message || start !== run.end) {
    endRun(reader);
    run.message = message;
    run.key = type.$unknown;
    run.start = start;
  }
  run.end = reader.pos;
}

/** Keeps the elements of a packed field that its closed enum does not declare, as unpacked fields. @internal */
export function keepUndeclared(
  reader: MessageReader,
  message: object,
  type: MessageClass,
  tag: number,
  values: readonly number[],
): void {
  if (values.length === 0) return;
  const writer = new ByteWriter(values.length * 2 * maxVarintBytes);
  for (const value of values) writer.uint32(tag).int32(value);
  endRun(reader);
  addPart(message, type.$unknown, writer.finish());
}

/** Completes the unknown fields of the decoded messages. */
export function attachUnknown(reader: MessageReader): void {
  endRun(reader);
  if (scattered.size === 0) return;
  for (const [message, { key, parts }] of scattered)
    (message as Record<symbol, Uint8Array>)[key] = Buffer.concat(parts);
}

/** Must follow every decoding, whether or not it has succeeded. */
export function releaseUnknown(): void {
  run.message = null;
  // Clearing a Map allocates, even if it is empty.
  if (scattered.size > 0) scattered.clear();
}
