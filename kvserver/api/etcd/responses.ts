/** Encodes responses around the store's results, which are already in etcd's format and are not copied. */

import { varintFieldBytes } from "../../../lib/varint.js";
import {
  OperationKind,
  type KvEntry,
  type KvOperation,
  type Txn,
} from "../../../proto/keyValue.js";
import { noEntry, none } from "../../../proto/keyValueParts.js";
import type { ByteWriter } from "../../../rpc/byteWriter.js";
import { tag } from "../../../rpc/handCodec.js";
import type { EncodedResult, EntryFormat } from "../../store.js";
import type { EventFormat } from "../../watch/events.js";
import { toLeaseNumber } from "./convert.js";

/** Writes an `mvccpb.KeyValue` as the field with this tag. */
export function writeKeyValue(writer: ByteWriter, field: number, entry: KvEntry): void {
  const { key, value, createRevision, modRevision, version, lease } = entry;
  const bytes =
    key.length +
    varintFieldBytes(key.length) +
    value.length +
    varintFieldBytes(value.length) +
    varintFieldBytes(createRevision) +
    varintFieldBytes(modRevision) +
    varintFieldBytes(version);
  const leaseNumber = lease.length === 0 ? 0n : toLeaseNumber(lease);
  if (leaseNumber === 0n) writer.field(field, bytes);
  else writer.uint32(field).fork(bytes);
  writer.field(tag.bytes1, key.length).raw(key);
  writer.field(tag.varint2, createRevision).field(tag.varint3, modRevision);
  writer.field(tag.varint4, version).field(tag.bytes5, value.length).borrowRaw(value);
  if (leaseNumber !== 0n) writer.uint32(tag.varint6).bigInt64(leaseNumber).ldelim();
}

/** Writes `RangeResponse.kvs`, `PutResponse.prev_kv` or `DeleteRangeResponse.prev_kvs`. */
export const keyValueFormat: EntryFormat = (entry, writer, kind) =>
  writeKeyValue(writer, kind === OperationKind.delete ? tag.bytes3 : tag.bytes2, entry);

/** Writes `WatchResponse.events`. The type of a put is 0, and that of a delete is 1. */
export const eventFormat: EventFormat = {
  name: "etcd",
  write({ entry, previous }, writer) {
    const { key, value, modRevision, version } = entry;
    writer.tag(11, 2).fork(key.length + value.length + (previous?.value.length ?? 0));
    writer.field(tag.varint1, Number(version === 0));
    writeKeyValue(writer, tag.bytes2, version === 0 ? { ...noEntry, key, modRevision } : entry);
    if (previous !== null) writeKeyValue(writer, tag.bytes3, previous);
    writer.ldelim();
  },
};

/** Writes everything but the header of the response to a Range, Put or DeleteRange. A plain put has no result. */
export function writeResult(writer: ByteWriter, kind: OperationKind, result?: EncodedResult): void {
  if (result === undefined) return;
  if (kind === OperationKind.delete) writer.field(tag.varint2, result.count);
  for (const chunk of result.chunks) writer.borrowRaw(chunk);
  if (kind === OperationKind.read)
    writer.field(tag.varint3, Number(result.more)).field(tag.varint4, result.count);
}

/** Writes everything but the header of a `TxnResponse`. */
export function writeTxnResult(
  writer: ByteWriter,
  txn: Txn,
  { succeeded, results, revision }: Pick<EncodedResult, "succeeded" | "results" | "revision">,
): void {
  writer.field(tag.varint2, Number(succeeded));
  for (const [at, operation] of (succeeded ? txn.operations : txn.otherwise).entries()) {
    const result = results[at];
    const bytes = estimateBytes(result);
    writer.uint32(tag.bytes3).fork(bytes).uint32(getResponseField(operation)).fork(bytes);
    // The header of an operation has only the revision, and that of a nested transaction is empty.
    const seen = operation.txn === null ? (result?.revision ?? revision) : 0;
    writer.uint32(tag.bytes1).uint32(varintFieldBytes(seen)).field(tag.varint3, seen);
    if (operation.txn === null) writeResult(writer, operation.kind, result);
    else writeTxnResult(writer, operation.txn, result!);
    writer.ldelim().ldelim();
  }
}

/** Returns the tag of the operation's field in a `ResponseOp`. */
function getResponseField({ kind }: KvOperation): number {
  if (kind === OperationKind.read) return tag.bytes1;
  if (kind === OperationKind.put) return tag.bytes2;
  return kind === OperationKind.delete ? tag.bytes3 : tag.bytes4;
}

function estimateBytes(result: EncodedResult | undefined): number {
  let bytes = 8;
  for (const chunk of result?.chunks ?? none) bytes += chunk.length;
  for (const nested of result?.results ?? none) bytes += estimateBytes(nested);
  return bytes;
}
