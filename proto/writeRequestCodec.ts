/** The `WriteRequest` codec. The state machine uses it too, because log entries store the client's request verbatim. */
import { noBytes } from "../lib/bytes.js";
import {
  handCodec,
  writeBorrowedBytes,
  tag,
  writeBytes,
  writeNumber,
} from "../rpc/api/handCodec.js";
import type { ByteWriter } from "../rpc/protobuf/byteWriter.js";
import type { MessageReader } from "../rpc/protobuf/messageReader.js";
import type {
  Compare,
  KvOperation,
  OperationKind,
  RangeRead,
  Relation,
  Target,
  WriteRequest,
} from "./keyValue.js";
import {
  add,
  none,
  readPart,
  readRangeRead,
  rejectUnknownField,
  writeFlag,
  writePart,
  writeParts,
  writeRange,
  writeRangeRead,
  type Init,
} from "./keyValueParts.js";

/** A decoded WriteRequest. */
export interface ReceivedWrite extends WriteRequest {
  /** The original encoded request. */
  readonly encoded: Uint8Array;
}

function writeCompare(compare: Init<Compare>, writer: ByteWriter): void {
  writeRange(compare, writer);
  writeNumber(writer, tag.varint3, compare.target);
  writeNumber(writer, tag.varint4, compare.relation);
  writeNumber(writer, tag.varint5, compare.number);
  writeBorrowedBytes(writer, tag.bytes6, compare.value);
}

function readCompare(reader: MessageReader): Compare {
  let key = noBytes;
  let end = noBytes;
  let target = 0;
  let relation = 0;
  let number = 0;
  let value = noBytes;
  while (reader.pos < reader.len) {
    const field = reader.tag();
    if (field === tag.bytes1) key = reader.plainBytes();
    else if (field === tag.bytes2) end = reader.plainBytes();
    else if (field === tag.varint3) target = reader.int32();
    else if (field === tag.varint4) relation = reader.int32();
    else if (field === tag.varint5) number = reader.int64();
    else if (field === tag.bytes6) value = reader.plainBytes();
    else rejectUnknownField(field, "a compare");
  }
  // Unknown targets and relations are rejected later, by the service.
  return { key, end, target: target as Target, relation: relation as Relation, number, value };
}

function writeOperation(operation: Init<KvOperation>, writer: ByteWriter): void {
  writeNumber(writer, tag.varint1, operation.kind);
  writeBytes(writer, tag.bytes2, operation.key);
  writeBorrowedBytes(writer, tag.bytes3, operation.value);
  writeBytes(writer, tag.bytes4, operation.end);
  writeBytes(writer, tag.bytes5, operation.lease);
  writeNumber(writer, tag.varint6, operation.ttlMs);
  writeFlag(writer, tag.varint7, operation.keepValue);
  writeFlag(writer, tag.varint8, operation.keepLease);
  writeNumber(writer, tag.varint9, operation.number);
  const { read } = operation;
  if (read !== undefined && read !== null) writePart(writer, tag.bytes10, read, writeRangeRead);
  writeFlag(writer, tag.varint11, operation.previous);
}

function readOperation(reader: MessageReader): KvOperation {
  let kind = 0;
  let key = noBytes;
  let value = noBytes;
  let end = noBytes;
  let lease = noBytes;
  let ttlMs = 0;
  let keepValue = false;
  let keepLease = false;
  let number = 0;
  let read: RangeRead | null = null;
  let previous = false;
  while (reader.pos < reader.len) {
    const field = reader.tag();
    if (field === tag.bytes2) key = reader.plainBytes();
    else if (field === tag.bytes3) value = reader.plainBytes();
    else if (field === tag.varint1) kind = reader.int32();
    else if (field === tag.bytes4) end = reader.plainBytes();
    else if (field === tag.bytes5) lease = reader.plainBytes();
    else if (field === tag.varint6) ttlMs = reader.int64();
    else if (field === tag.varint7) keepValue = reader.bool();
    else if (field === tag.varint8) keepLease = reader.bool();
    else if (field === tag.varint9) number = reader.int64();
    else if (field === tag.bytes10) read = readPart(reader, readRangeRead);
    else if (field === tag.varint11) previous = reader.bool();
    else rejectUnknownField(field, "an operation");
  }
  return {
    // Unknown kinds are rejected later, by the service.
    kind: kind as OperationKind,
    key,
    value,
    end,
    lease,
    ttlMs,
    keepValue,
    keepLease,
    number,
    read,
    previous,
  };
}

function writeOperations(
  writer: ByteWriter,
  field: number,
  operations: readonly Init<KvOperation>[] | undefined,
): void {
  if (operations === undefined) return;
  for (const operation of operations) {
    const bytes = (operation.key?.length ?? 0) + (operation.value?.length ?? 0);
    writePart(writer, field, operation, writeOperation, bytes + 4);
  }
}

/** Creates the `encoded` view lazily. */
class DecodedWrite implements ReceivedWrite {
  clientId = noBytes;
  requestId = 0;
  firstUnfinished = 0;
  compares: readonly Compare[] = none;
  operations: readonly KvOperation[] = none;
  otherwise: readonly KvOperation[] = none;
  readonly #source: Uint8Array;
  readonly #start: number;
  readonly #end: number;

  constructor({ buf, pos, len }: MessageReader) {
    this.#source = buf;
    this.#start = pos;
    this.#end = len;
  }

  get encoded(): Uint8Array {
    const { buffer, byteOffset } = this.#source;
    return new Uint8Array(buffer, byteOffset + this.#start, this.#end - this.#start);
  }
}

function readWriteRequest(reader: MessageReader): ReceivedWrite {
  const request = new DecodedWrite(reader);
  while (reader.pos < reader.len) {
    const field = reader.tag();
    if (field === tag.bytes1) request.clientId = reader.plainBytes();
    else if (field === tag.varint2) request.requestId = reader.int64();
    else if (field === tag.varint3) request.firstUnfinished = reader.int64();
    else if (field === tag.bytes4)
      request.compares = add(request.compares, readPart(reader, readCompare), "compares");
    else if (field === tag.bytes5)
      request.operations = add(request.operations, readPart(reader, readOperation), "operations");
    else if (field === tag.bytes6)
      request.otherwise = add(request.otherwise, readPart(reader, readOperation), "operations");
    else rejectUnknownField(field, "the request");
  }
  return request;
}

export const writeRequestCodec = handCodec<ReceivedWrite, Init<WriteRequest>>(
  "WriteRequest",
  (request, writer) => {
    writeBytes(writer, tag.bytes1, request.clientId);
    writeNumber(writer, tag.varint2, request.requestId);
    writeNumber(writer, tag.varint3, request.firstUnfinished);
    writeParts(writer, tag.bytes4, request.compares, writeCompare);
    writeOperations(writer, tag.bytes5, request.operations);
    writeOperations(writer, tag.bytes6, request.otherwise);
  },
  readWriteRequest,
  { borrowsFields: true },
);
