/**
 * Codecs for PutAppend and Get, hand-written because the generated ones allocate a Buffer per field. A property test
 * compares the two.
 */
import { noBytes } from "../lib/bytes.js";
import {
  handCodec,
  writeBorrowedBytes,
  tag,
  writeBytes,
  writeNumber,
} from "../rpc/api/handCodec.js";
import type { MessageReader } from "../rpc/protobuf/messageReader.js";
import type { MethodDescriptor } from "../rpc/api/service.js";
import { errBytes } from "./err.js";
import { kvServerRpcMethods } from "./gen/services.js";
import { writes } from "./operations.js";

/** The most frequent `Err`. */
const errOk = errBytes("OK");

/** Like `plainBytes`, but avoids allocating a view if the field equals `first` or `second`. */
function readInternedBytes(reader: MessageReader, first: Uint8Array, second = first): Uint8Array {
  if (skipIfEqual(reader, first)) return first;
  return skipIfEqual(reader, second) ? second : reader.plainBytes();
}

/** If the next field equals `field`, skips it and returns true. */
function skipIfEqual(reader: MessageReader, field: Uint8Array): boolean {
  const { buf, pos } = reader;
  const end = pos + 1 + field.length;
  if (end > reader.len || buf[pos] !== field.length) return false;
  for (let i = 0; i < field.length; i++) if (buf[pos + 1 + i] !== field[i]) return false;
  reader.pos = end;
  return true;
}

export interface PutAppendArgs {
  readonly Key: Uint8Array;
  readonly Value: Uint8Array;
  readonly Op: Uint8Array;
  readonly ClientId: Uint8Array;
  readonly RequestId: number;
  readonly FirstUnfinished: number;
}

export interface PutAppendReply {
  readonly Err: Uint8Array;
  readonly LeaderHint: number;
}

export interface GetArgs {
  readonly Key: Uint8Array;
  readonly ClientId: Uint8Array;
  readonly RequestId: number;
}

export interface GetReply extends PutAppendReply {
  readonly Value: Uint8Array;
}

export const putAppendArgsCodec = handCodec<PutAppendArgs, Partial<PutAppendArgs>>(
  "PutAppendArgs",
  ({ Key, Value, Op, ClientId, RequestId, FirstUnfinished }, writer) => {
    writeBytes(writer, tag.bytes1, Key);
    writeBorrowedBytes(writer, tag.bytes2, Value);
    writeBytes(writer, tag.bytes3, Op);
    writeBytes(writer, tag.bytes4, ClientId);
    writeNumber(writer, tag.varint5, RequestId);
    writeNumber(writer, tag.varint6, FirstUnfinished);
  },
  readPutAppendArgs,
  { borrowsFields: true },
);

function readPutAppendArgs(reader: MessageReader): PutAppendArgs {
  let Key = noBytes;
  let Value = noBytes;
  let Op: Uint8Array = noBytes;
  let ClientId = noBytes;
  let RequestId = 0;
  let FirstUnfinished = 0;
  while (reader.pos < reader.len) {
    const field = reader.tag();
    if (field === tag.bytes1) Key = reader.plainBytes();
    else if (field === tag.bytes2) Value = reader.plainBytes();
    else if (field === tag.bytes3) Op = readInternedBytes(reader, writes.Put, writes.Append);
    else if (field === tag.bytes4) ClientId = reader.plainBytes();
    else if (field === tag.varint5) RequestId = reader.int64();
    else if (field === tag.varint6) FirstUnfinished = reader.int64();
    else reader.skipType(field & 7);
  }
  return { Key, Value, Op, ClientId, RequestId, FirstUnfinished };
}

export const putAppendReplyCodec = handCodec<PutAppendReply, Partial<PutAppendReply>>(
  "PutAppendReply",
  ({ Err, LeaderHint }, writer) => {
    writeBytes(writer, tag.bytes1, Err);
    if (LeaderHint) writer.uint32(tag.varint2).int32(LeaderHint);
  },
  (reader) => {
    let Err: Uint8Array = noBytes;
    let LeaderHint = 0;
    while (reader.pos < reader.len) {
      const field = reader.tag();
      if (field === tag.bytes1) Err = readInternedBytes(reader, errOk);
      else if (field === tag.varint2) LeaderHint = reader.int32();
      else reader.skipType(field & 7);
    }
    return { Err, LeaderHint };
  },
);

export const getArgsCodec = handCodec<GetArgs, Partial<GetArgs>>(
  "GetArgs",
  ({ Key, ClientId, RequestId }, writer) => {
    writeBytes(writer, tag.bytes1, Key);
    writeBytes(writer, tag.bytes2, ClientId);
    writeNumber(writer, tag.varint3, RequestId);
  },
  (reader) => {
    let Key = noBytes;
    let ClientId = noBytes;
    let RequestId = 0;
    while (reader.pos < reader.len) {
      const field = reader.tag();
      if (field === tag.bytes1) Key = reader.plainBytes();
      else if (field === tag.bytes2) ClientId = reader.plainBytes();
      else if (field === tag.varint3) RequestId = reader.int64();
      else reader.skipType(field & 7);
    }
    return { Key, ClientId, RequestId };
  },
);

export const getReplyCodec = handCodec<GetReply, Partial<GetReply>>(
  "GetReply",
  ({ Err, Value, LeaderHint }, writer) => {
    writeBytes(writer, tag.bytes1, Err);
    writeBorrowedBytes(writer, tag.bytes2, Value);
    if (LeaderHint) writer.uint32(tag.varint3).int32(LeaderHint);
  },
  (reader) => {
    let Err: Uint8Array = noBytes;
    let Value = noBytes;
    let LeaderHint = 0;
    while (reader.pos < reader.len) {
      const field = reader.tag();
      if (field === tag.bytes1) Err = readInternedBytes(reader, errOk);
      else if (field === tag.bytes2) Value = reader.plainBytes();
      else if (field === tag.varint3) LeaderHint = reader.int32();
      else reader.skipType(field & 7);
    }
    return { Err, Value, LeaderHint };
  },
);

/** Descriptors for PutAppend and Get that use these codecs. */
export const putAppendMethod: MethodDescriptor<Partial<PutAppendArgs>, PutAppendReply> = {
  ...kvServerRpcMethods.PutAppend,
  request: putAppendArgsCodec,
  response: putAppendReplyCodec,
};
export const getMethod: MethodDescriptor<Partial<GetArgs>, GetReply> = {
  ...kvServerRpcMethods.Get,
  request: getArgsCodec,
  response: getReplyCodec,
};
