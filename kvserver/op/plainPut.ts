import { readInt64, type ByteCursor } from "../../lib/varint.js";
import { tag } from "../../rpc/api/handCodec.js";
import { headBytes } from "./entries.js";

/** A Write that puts one key and does nothing else. The byte fields are views of the command. */
export interface PlainPut {
  readonly clientId: Uint8Array;
  readonly requestId: number;
  readonly firstUnfinished: number;
  readonly key: Uint8Array;
  readonly value: Uint8Array;
}

/** The place that is being read. */
const cursor: ByteCursor = { at: 0 };

/**
 * The plain put in a Write, or null if the Write is anything else, or has its fields in another order than the
 * Clerk writes them: then `requestOf` must read it. Most commands are plain puts, and all nodes read each of them.
 * This takes a third of the time.
 */
export function plainPutIn(command: Uint8Array): PlainPut | null {
  cursor.at = headBytes;
  // Reading this takes as long as making a view, so it happens only once.
  const { buffer } = command;
  const clientId = readField(command, buffer, tag.bytes1);
  const requestId = readNumber(command, tag.varint2);
  const firstUnfinished = readNumber(command, tag.varint3);
  if (clientId === null || !Number.isFinite(requestId) || !Number.isFinite(firstUnfinished))
    return null;
  if (command[cursor.at] !== tag.bytes5) return null;
  cursor.at++;
  const operationBytes = readInt64(command, cursor);
  // Nothing may follow the operation.
  if (cursor.at + operationBytes !== command.length) return null;
  const key = readField(command, buffer, tag.bytes2);
  const value = readField(command, buffer, tag.bytes3);
  if (key === null || value === null || cursor.at !== command.length) return null;
  return { clientId, requestId, firstUnfinished, key, value };
}

/** The bytes of a field; null if another field comes next, or the command ends within the field. */
function readField(command: Uint8Array, buffer: ArrayBufferLike, field: number): Uint8Array | null {
  if (command[cursor.at] !== field) return null;
  cursor.at++;
  const length = readInt64(command, cursor);
  const start = cursor.at;
  if (!(length >= 0 && length <= command.length - start)) return null;
  cursor.at += length;
  return new Uint8Array(buffer, command.byteOffset + start, length);
}

/** The number in a field; 0 if another field comes next. */
function readNumber(command: Uint8Array, field: number): number {
  if (command[cursor.at] !== field) return 0;
  cursor.at++;
  return readInt64(command, cursor);
}
