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

interface Collected {
  readonly key: symbol;
  readonly parts: Uint8Array[];
  /** The latest run of adjacent unknown fields in the input, which is not in `parts` yet. */
  start: number;
  end: number;
}

/**
 * By message, for the current decoding. The parts are joined only at its end: a nested message may occur any number of
 * times, and joining them after each would take quadratic time.
 */
const collected = new Map<object, Collected>();

function collect(message: object, type: MessageClass): Collected {
  let fields = collected.get(message);
  if (fields === undefined) {
    fields = { key: type.$unknown, parts: [], start: 0, end: 0 };
    collected.set(message, fields);
  }
  return fields;
}

function endRun(reader: MessageReader, fields: Collected): void {
  if (fields.end > fields.start) fields.parts.push(reader.raw(fields.start, fields.end));
  fields.start = fields.end;
}

/** Keeps the field from `start` to the reader's position. @internal */
export function keepUnknown(
  reader: MessageReader,
  message: object,
  type: MessageClass,
  start: number,
): void {
  const fields = collect(message, type);
  if (start !== fields.end) {
    endRun(reader, fields);
    fields.start = start;
  }
  fields.end = reader.pos;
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
  const fields = collect(message, type);
  endRun(reader, fields);
  fields.parts.push(writer.finish());
}

/** Gives each decoded message its unknown fields. They are copied, because the input may be a receive buffer. */
export function attachUnknown(reader: MessageReader): void {
  if (collected.size === 0) return;
  for (const [message, fields] of collected) {
    endRun(reader, fields);
    (message as Record<symbol, Uint8Array>)[fields.key] = Buffer.concat(fields.parts);
  }
}

/** Must follow every decoding, whether or not it has succeeded. */
export function releaseUnknown(): void {
  // Clearing a Map allocates, even if it is empty.
  if (collected.size > 0) collected.clear();
}
