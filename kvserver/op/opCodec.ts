/**
 * The two encodings of `Op`: compact (the protobuf message in `kvServerRPC.proto`), and Boost for clusters with C++
 * nodes (see `cpp/boostOp.ts`).
 */
import { noBytes } from "../../lib/bytes.js";
import {
  readInt64,
  varintBytes,
  varintFieldBytes,
  writeVarint,
  type ByteCursor,
} from "../../lib/varint.js";
import { operations, type OpName } from "../../proto/operations.js";
import { decodeBoostOp, encodeBoostOp, isBoostOp } from "../cpp/boostOp.js";
import { freshBytes } from "../store/freshBytes.js";
import { OpCodecError, type Op } from "./op.js";

/** @throws OpCodecError if the codec can't represent the op, for example if a number is not a safe integer. */
export function encodeOp(op: Op, codec: "compact" | "boost"): Uint8Array {
  return codec === "compact" ? encodeCompactOp(op) : encodeBoostOp(op);
}

/**
 * Decodes either encoding. Byte fields are views of `command`.
 * @throws OpCodecError if `command` is malformed.
 */
export function decodeOp(command: Uint8Array): Op {
  return isBoostOp(command) ? decodeBoostOp(command) : decodeCompactOp(command);
}

/** Returns true if the first byte identifies an `Op`. See `entries.ts` for the other command types. */
export function isOpCommand(command: Uint8Array): boolean {
  return command[0] === operationTag || isBoostOp(command);
}

/** Protobuf tags: field number * 8 + wire type. */
const operationTag = 0x08;
const keyTag = 0x12;
const valueTag = 0x1a;
const clientIdTag = 0x22;
const requestIdTag = 0x28;
const firstUnfinishedTag = 0x30;
const logTimeMsTag = 0x38;
const ownerTag = 0x42;

function encodeCompactOp(op: Op): Uint8Array {
  const number = operations.indexOf(op.operation);
  if (number <= 0) throw new OpCodecError(`cannot encode operation ${op.operation}`);
  checkSafeIntegers(op);
  const command = freshBytes(compactBytes(op));
  command[0] = operationTag;
  command[1] = number;
  let at = writeBytesField(command, 2, keyTag, op.key);
  at = writeBytesField(command, at, valueTag, op.value);
  at = writeBytesField(command, at, clientIdTag, op.clientId);
  at = writeNumberField(command, at, requestIdTag, op.requestId);
  at = writeNumberField(command, at, firstUnfinishedTag, op.firstUnfinished);
  at = writeNumberField(command, at, logTimeMsTag, op.logTimeMs);
  writeBytesField(command, at, ownerTag, op.owner);
  return command;
}

function checkSafeIntegers(op: Op): void {
  if (
    Number.isSafeInteger(op.requestId) &&
    Number.isSafeInteger(op.firstUnfinished) &&
    Number.isSafeInteger(op.logTimeMs)
  ) {
    return;
  }
  throw new OpCodecError("numeric operation field is not a safe integer");
}

/** Returns the encoded size. proto3 omits empty and zero fields. */
function compactBytes(op: Op): number {
  return (
    2 +
    bytesFieldBytes(op.key) +
    bytesFieldBytes(op.value) +
    bytesFieldBytes(op.clientId) +
    varintFieldBytes(op.requestId) +
    varintFieldBytes(op.firstUnfinished) +
    varintFieldBytes(op.logTimeMs) +
    bytesFieldBytes(op.owner)
  );
}

function bytesFieldBytes(field: Uint8Array): number {
  return field.length === 0 ? 0 : 1 + varintBytes(field.length) + field.length;
}

function writeBytesField(into: Uint8Array, at: number, tag: number, field: Uint8Array): number {
  if (field.length === 0) return at;
  into[at] = tag;
  const start = writeVarint(into, at + 1, field.length);
  into.set(field, start);
  return start + field.length;
}

function writeNumberField(into: Uint8Array, at: number, tag: number, field: number): number {
  if (field === 0) return at;
  into[at] = tag;
  return writeVarint(into, at + 1, field);
}

/** A mutable `Op` plus read cursor, filled in by `decodeCompactOp`. */
class OpReader implements Op, ByteCursor {
  operation: OpName = "Unknown";
  key: Uint8Array = noBytes;
  value: Uint8Array = noBytes;
  clientId: Uint8Array = noBytes;
  owner: Uint8Array = noBytes;
  requestId = 0;
  firstUnfinished = 0;
  logTimeMs = 0;
  at = 0;
}

function decodeCompactOp(command: Uint8Array): Op {
  const op = new OpReader();
  while (op.at < command.length) {
    const tag = readNumber(command, op);
    switch (tag) {
      case operationTag:
        op.operation = operations[readNumber(command, op)] ?? "Unknown";
        break;
      case keyTag:
        op.key = readBytes(command, op);
        break;
      case valueTag:
        op.value = readBytes(command, op);
        break;
      case clientIdTag:
        op.clientId = readBytes(command, op);
        break;
      case requestIdTag:
        op.requestId = readNumber(command, op);
        break;
      case firstUnfinishedTag:
        op.firstUnfinished = readNumber(command, op);
        break;
      case logTimeMsTag:
        op.logTimeMs = readNumber(command, op);
        break;
      case ownerTag:
        op.owner = readBytes(command, op);
        break;
      default:
        skipField(command, op, tag);
    }
  }
  if (op.operation === "Unknown") throw new OpCodecError("unknown operation in command");
  return op;
}

function readNumber(command: Uint8Array, cursor: ByteCursor): number {
  const value = readInt64(command, cursor);
  if (!Number.isFinite(value)) throw new OpCodecError("varint is truncated or out of range");
  return value;
}

function readBytes(command: Uint8Array, cursor: ByteCursor): Uint8Array {
  const length = readNumber(command, cursor);
  const start = cursor.at;
  advance(command, cursor, length);
  return command.subarray(start, cursor.at);
}

function advance(command: Uint8Array, cursor: ByteCursor, length: number): void {
  if (length < 0 || length > command.length - cursor.at) {
    throw new OpCodecError("command is truncated");
  }
  cursor.at += length;
}

/** Skips an unknown field, for forward compatibility. Groups don't exist in proto3. */
function skipField(command: Uint8Array, cursor: ByteCursor, tag: number): void {
  const wireType = tag & 7;
  if (tag < 8) throw new OpCodecError("command is not a protobuf message: field number 0");
  if (wireType === 0) skipVarint(command, cursor);
  else if (wireType === 1) advance(command, cursor, 8);
  else if (wireType === 2) advance(command, cursor, readNumber(command, cursor));
  else if (wireType === 5) advance(command, cursor, 4);
  else throw new OpCodecError(`command is not a protobuf message: wire type ${wireType}`);
}

function skipVarint(command: Uint8Array, cursor: ByteCursor): void {
  if (Number.isNaN(readInt64(command, cursor))) throw new OpCodecError("varint is truncated");
}
