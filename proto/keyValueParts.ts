/** Helpers shared by the `KeyValue` codecs: fields, ranges and entries. */

import { noBytes } from "../lib/bytes.js";
import { varintFieldBytes } from "../lib/varint.js";
import type { ByteWriter } from "../rpc/byteWriter.js";
import { tag, writeBytes, writeNumber } from "../rpc/handCodec.js";
import type { MessageReader } from "../rpc/messageReader.js";
import type { KvEntry, Range, RangeRead, SortBy } from "./keyValue.js";
import { replicated } from "./limits.js";

/** The encoder's input type for a message: fields with default values (empty, 0, false) may be omitted. */
export type Init<T> = T extends Uint8Array
  ? T
  : T extends readonly (infer Item)[]
    ? readonly Init<Item>[]
    : T extends object
      ? { readonly [Name in keyof T]?: Init<T[Name]> | undefined }
      : T;

/** Shared empty array for repeated fields. Not frozen, because V8 iterates frozen arrays slowly. */
export const none: readonly never[] = [];

/** Writes an embedded message. See `ByteWriter.fork` for `bytesExpected`. */
export function writePart<T>(
  writer: ByteWriter,
  field: number,
  part: T,
  write: (part: T, writer: ByteWriter) => void,
  bytesExpected = 0,
): void {
  writer.uint32(field).fork(bytesExpected);
  write(part, writer);
  writer.ldelim();
}

export function writeParts<T>(
  writer: ByteWriter,
  field: number,
  parts: readonly T[] | undefined,
  write: (part: T, writer: ByteWriter) => void,
): void {
  if (parts !== undefined) for (const part of parts) writePart(writer, field, part, write);
}

export function writeFlag(writer: ByteWriter, field: number, value: boolean | undefined): void {
  if (value === true) writer.uint32(field).bool(true);
}

/** Reads an embedded message. */
export function readPart<T>(reader: MessageReader, read: (reader: MessageReader) => T): T {
  const outer = reader.pushLimit();
  const part = read(reader);
  reader.popLimit(outer);
  return part;
}

/** Appends an item to a repeated field. @throws RangeError if it has `maxItems` already. */
export function add<T>(
  items: readonly T[],
  item: T,
  name: string,
  maxItems: number = replicated.maxRequestItems,
): readonly T[] {
  if (items.length === 0) return [item];
  if (items.length >= maxItems) throw new RangeError(`more than ${maxItems} ${name}`);
  (items as T[]).push(item);
  return items;
}

export function rejectUnknownField(field: number, message: string): never {
  throw new RangeError(`${message} has unknown field ${field >>> 3}, wire type ${field & 7}`);
}

// --- ranges

export function writeRange({ key, end }: Init<Range>, writer: ByteWriter): void {
  writeBytes(writer, tag.bytes1, key);
  writeBytes(writer, tag.bytes2, end);
}

export function writeRangeRead(read: Init<RangeRead>, writer: ByteWriter): void {
  writeRange(read, writer);
  writeNumber(writer, tag.varint3, read.limit);
  writeFlag(writer, tag.varint4, read.reverse);
  writeFlag(writer, tag.varint5, read.keysOnly);
  writeFlag(writer, tag.varint6, read.countOnly);
  writeFlag(writer, tag.varint7, read.withCount);
  writeNumber(writer, tag.varint8, read.revision);
  writeNumber(writer, tag.varint9, read.sortBy);
  writeNumber(writer, tag.varint10, read.minModRevision);
  writeNumber(writer, tag.varint11, read.maxModRevision);
  writeNumber(writer, tag.varint12, read.minCreateRevision);
  writeNumber(writer, tag.varint13, read.maxCreateRevision);
}

/** Makes all properties assignable, for a message under construction. */
export type Mutable<T> = { -readonly [Name in keyof T]: T[Name] };

/** Creates a read of [key, end) with default options. */
export function createRead(key = noBytes, end = noBytes): Mutable<RangeRead> {
  return {
    key,
    end,
    limit: 0,
    reverse: false,
    keysOnly: false,
    countOnly: false,
    withCount: false,
    revision: 0,
    sortBy: 0,
    minModRevision: 0,
    maxModRevision: 0,
    minCreateRevision: 0,
    maxCreateRevision: 0,
  };
}

export function readRangeRead(reader: MessageReader): RangeRead {
  const read = createRead();
  while (reader.pos < reader.len) {
    const field = reader.tag();
    if (field === tag.bytes1) read.key = reader.plainBytes();
    else if (field === tag.bytes2) read.end = reader.plainBytes();
    else if (field === tag.varint3) read.limit = reader.int64();
    else if (field === tag.varint4) read.reverse = reader.bool();
    else if (field === tag.varint5) read.keysOnly = reader.bool();
    else if (field === tag.varint6) read.countOnly = reader.bool();
    else if (field === tag.varint7) read.withCount = reader.bool();
    else if (field === tag.varint8) read.revision = reader.int64();
    else if (field === tag.varint9) read.sortBy = reader.int32() as SortBy;
    else if (field === tag.varint10) read.minModRevision = reader.int64();
    else if (field === tag.varint11) read.maxModRevision = reader.int64();
    else if (field === tag.varint12) read.minCreateRevision = reader.int64();
    else if (field === tag.varint13) read.maxCreateRevision = reader.int64();
    else rejectUnknownField(field, "a read");
  }
  return read;
}

// --- entries

export function readEntry(reader: MessageReader): KvEntry {
  let key = noBytes;
  let value = noBytes;
  let createRevision = 0;
  let modRevision = 0;
  let version = 0;
  let lease = noBytes;
  let ttlMs = 0;
  let formerExpiry = 0;
  while (reader.pos < reader.len) {
    const field = reader.tag();
    if (field === tag.bytes1) key = reader.plainBytes();
    else if (field === tag.bytes2) value = reader.plainBytes();
    else if (field === tag.varint3) createRevision = reader.int64();
    else if (field === tag.varint4) modRevision = reader.int64();
    else if (field === tag.varint5) version = reader.int64();
    else if (field === tag.bytes6) lease = reader.plainBytes();
    else if (field === tag.varint7) ttlMs = reader.int64();
    else if (field === tag.varint8) formerExpiry = reader.int32();
    else reader.skipType(field & 7);
  }
  const entry = { key, value, createRevision, modRevision, version, lease, ttlMs };
  return formerExpiry === 0 ? entry : { ...entry, formerExpiry };
}

/** Precomputes the entry's size, which is faster than `writePart`. A range can have thousands of entries. */
export function writeEntryPart(writer: ByteWriter, field: number, entry: Init<KvEntry>): void {
  const { key = noBytes, value = noBytes, lease = noBytes } = entry;
  const { createRevision = 0, modRevision = 0, version = 0, ttlMs = 0, formerExpiry = 0 } = entry;
  const lengths =
    varintFieldBytes(key.length) + varintFieldBytes(value.length) + varintFieldBytes(lease.length);
  const numbers =
    varintFieldBytes(createRevision) +
    varintFieldBytes(modRevision) +
    varintFieldBytes(version) +
    varintFieldBytes(ttlMs) +
    varintFieldBytes(formerExpiry);
  writer.uint32(field).uint32(lengths + key.length + value.length + lease.length + numbers);
  writer.field(tag.bytes1, key.length).raw(key);
  writer.field(tag.bytes2, value.length).borrowRaw(value);
  writeNumber(writer, tag.varint3, createRevision);
  writeNumber(writer, tag.varint4, modRevision);
  writeNumber(writer, tag.varint5, version);
  writeBytes(writer, tag.bytes6, lease);
  writeNumber(writer, tag.varint7, ttlMs);
  writeNumber(writer, tag.varint8, formerExpiry);
}

export const noEntry: KvEntry = {
  key: noBytes,
  value: noBytes,
  createRevision: 0,
  modRevision: 0,
  version: 0,
  lease: noBytes,
  ttlMs: 0,
};
