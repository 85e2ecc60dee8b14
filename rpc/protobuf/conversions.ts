/** The static methods that convert between well-known types and JavaScript values. rpc/gen/wellKnown.ts declares them. */

import { isDate } from "node:util/types";
import { checkMap, describeInput, isPlainObject } from "./checks.js";
import { checkDepth, checkInput, type Fields, type MessageClass } from "./message.js";

/** What a google.protobuf.Value can hold. */
export type JsonValue =
  | null
  | boolean
  | number
  | string
  | JsonValue[]
  | { [key: string]: JsonValue };

const nanosPerMs = 1e6;
const nanosPerSecond = 1e9;
const minTimestampMs = Date.parse("0001-01-01T00:00:00Z");
const maxTimestampMs = Date.parse("9999-12-31T23:59:59.999Z");
/** 10,000 years. */
const maxDurationSeconds = 315_576_000_000;

/** The first method of each type creates the message. */
export function createConversions(type: MessageClass, fullName: string): object {
  const read = (message: Fields): Fields => new type(checkInput(message, type));
  switch (fullName) {
    case "google.protobuf.Timestamp":
      return {
        fromDate: (date: Date) => fromDate(type, date),
        toDate: (message: Fields) => toDate(read(message)),
      };
    case "google.protobuf.Duration":
      return {
        fromMillis: (ms: number) => fromMillis(type, ms),
        toMillis: (message: Fields) => toMillis(read(message)),
      };
    case "google.protobuf.Struct":
      return {
        fromJson: (json: unknown) => new type(toStruct(checkMap(json), 0)),
        toJson: (message: Fields) => fromStruct(read(message)),
      };
    case "google.protobuf.Value":
      return {
        fromJson: (json: unknown) => new type(toValue(json, 0)),
        toJson: (message: Fields) => fromValue(read(message)),
      };
    default:
      return {};
  }
}

function createTime(type: MessageClass, seconds: number, nanos: number): Fields {
  const toInt64 = typeof type.prototype["seconds"] === "bigint" ? BigInt : Number;
  // Adding 0 turns -0 into 0.
  return new type({ seconds: toInt64(seconds + 0), nanos: nanos + 0 });
}

function isTimestamp(ms: number): boolean {
  return ms >= minTimestampMs && ms <= maxTimestampMs;
}

function fromDate(type: MessageClass, date: Date): Fields {
  if (!isDate(date) || !isTimestamp(date.getTime()))
    throw new RangeError(`expected a Date in the years 1 to 9999 (got ${String(date)})`);
  const seconds = Math.floor(date.getTime() / 1000);
  return createTime(type, seconds, date.getUTCMilliseconds() * nanosPerMs);
}

function toDate(timestamp: Fields): Date {
  const [seconds, nanos] = [Number(timestamp["seconds"]), Number(timestamp["nanos"])];
  const ms = seconds * 1000 + Math.floor(nanos / nanosPerMs);
  if (!isTimestamp(ms) || nanos < 0 || nanos >= nanosPerSecond)
    throw new RangeError(`a Timestamp of ${seconds} s and ${nanos} ns is out of range`);
  return new Date(ms);
}

function fromMillis(type: MessageClass, ms: number): Fields {
  if (!Number.isFinite(ms) || Math.abs(ms) > maxDurationSeconds * 1000)
    throw new RangeError(`${describeInput(ms)} is out of range for a Duration in milliseconds`);
  const nanos = Math.round((ms % 1000) * nanosPerMs);
  const carry = Math.trunc(nanos / nanosPerSecond);
  return createTime(type, Math.trunc(ms / 1000) + carry, nanos % nanosPerSecond);
}

function toMillis(duration: Fields): number {
  const [seconds, nanos] = [Number(duration["seconds"]), Number(duration["nanos"])];
  const isInRange = Math.abs(seconds) <= maxDurationSeconds && Math.abs(nanos) < nanosPerSecond;
  if (!isInRange || seconds * nanos < 0)
    throw new RangeError(`a Duration of ${seconds} s and ${nanos} ns is out of range`);
  return seconds * 1000 + nanos / nanosPerMs;
}

function toStruct(json: Fields, depth: number): Fields {
  const entries = Object.entries(json)
    .filter(([, member]) => member !== undefined)
    .map(([key, member]) => [key, toValue(member, depth + 1)]);
  return { fields: Object.fromEntries(entries) };
}

function toValue(json: unknown, depth: number): Fields {
  checkDepth(depth);
  if (json === null) return { null_value: 0 };
  if (Number.isFinite(json)) return { number_value: json };
  if (typeof json === "string") return { string_value: json };
  if (typeof json === "boolean") return { bool_value: json };
  if (isPlainObject(json)) return { struct_value: toStruct(json, depth) };
  if (!Array.isArray(json)) throw new TypeError(`${describeInput(json)} is not a JSON value`);
  return { list_value: { values: Array.from(json, (element) => toValue(element, depth + 1)) } };
}

function fromStruct({ fields }: Fields): JsonValue {
  const entries = Object.entries(fields as Record<string, Fields>);
  return Object.fromEntries(entries.map(([key, value]) => [key, fromValue(value)]));
}

function fromValue(value: Fields): JsonValue {
  const kind = value["kind"] as string | undefined;
  if (kind === undefined) throw new TypeError("google.protobuf.Value: no field is set");
  if (kind === "null_value") return null;
  if (kind === "struct_value") return fromStruct(value[kind] as Fields);
  if (kind === "list_value") return (value[kind] as { values: Fields[] }).values.map(fromValue);
  return value[kind] as JsonValue;
}
