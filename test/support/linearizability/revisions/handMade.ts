/** Shorthands for hand-written transactions and logs. Keys and values are strings. */

import { SkipList } from "../../../../kvserver/skipList.js";
import { noBytes } from "../../../../lib/bytes.js";
import {
  OperationKind,
  Outcome,
  Relation,
  Target,
  type Compare,
  type KvEntry,
  type KvOperation,
  type RangeRead,
  type Result,
} from "../../../../proto/keyValue.js";
import { createRead } from "../../../../proto/keyValueParts.js";
import { createOperation } from "../../../../proto/writeRequestCodec.js";
import { latin1Bytes } from "../../bytes.js";
import { ChangeLog } from "./changeLog.js";
import type { StoreResponse, ReadCall, WriteCall } from "./storeCall.js";
import type { Steps } from "./transactionModel.js";

/** A change of a key; null deletes it. */
type Write = readonly [key: string, value: string | null, lease?: number];

/** Builds a change log with one list of changes per revision, starting at revision 2. */
export function createLog(...revisions: readonly (readonly Write[])[]): ChangeLog {
  const data = new SkipList();
  const log = new ChangeLog();
  data.enableRevisions();
  for (const writes of revisions) {
    for (const [key, value, lease] of writes) {
      if (value === null) data.delete(latin1Bytes(key));
      else data.put(latin1Bytes(key), latin1Bytes(value), lease);
    }
    data.commit();
    log.follow({ data, leases: { getId: (lease) => latin1Bytes(`lease${lease}`) } });
  }
  return log;
}

/** An operation with the default value in every field. */
export const emptyPut: KvOperation = createOperation(OperationKind.put);

export const put = (key: string, value: string, lease = ""): KvOperation => ({
  ...emptyPut,
  key: latin1Bytes(key),
  value: latin1Bytes(value),
  lease: latin1Bytes(lease),
});
export const append = (key: string, value: string): KvOperation => ({
  ...put(key, value),
  kind: OperationKind.append,
});
export const add = (key: string, number: number): KvOperation => ({
  ...put(key, ""),
  kind: OperationKind.add,
  number,
});
export const remove = (key: string, end = ""): KvOperation => ({
  ...put(key, ""),
  kind: OperationKind.delete,
  end: latin1Bytes(end),
});
export const revoke = (lease: string): KvOperation => ({
  ...put("", "", lease),
  kind: OperationKind.revoke,
});

export const rangeRead = (key: string, end = ""): RangeRead =>
  createRead(latin1Bytes(key), latin1Bytes(end));
export const read = (key: string, end = ""): KvOperation => ({
  ...emptyPut,
  kind: OperationKind.read,
  read: rangeRead(key, end),
});

/** Requires that the key is unchanged since `revision`; 0 requires that it does not exist. */
export const unchanged = (key: string, revision: number): Compare => ({
  key: latin1Bytes(key),
  end: noBytes,
  target: Target.modRevision,
  relation: Relation.equal,
  number: revision,
  value: noBytes,
});

export const steps = (...operations: readonly KvOperation[]): Steps => ({
  compares: [],
  operations,
  otherwise: [],
});

export const entry = (
  key: string,
  value: string,
  createRevision: number,
  modRevision = createRevision,
  version = 1,
): KvEntry => ({
  key: latin1Bytes(key),
  value: latin1Bytes(value),
  createRevision,
  modRevision,
  version,
  lease: noBytes,
  ttlMs: 0,
});

const noResult: Result = { entries: [], count: 0, more: false, results: [], succeeded: false };
export const found = (...entries: readonly KvEntry[]): Result => ({ ...noResult, entries });
export const counted = (count: number): Result => ({ ...noResult, count });

export const ok = (revision: number, ...results: readonly Result[]): StoreResponse => ({
  outcome: Outcome.ok,
  revision,
  results,
});
export const comparedFalse = (revision: number, ...results: readonly Result[]): StoreResponse => ({
  ...ok(revision, ...results),
  outcome: Outcome.comparedFalse,
});

type Span = readonly [callTime: number, returnTime: number];

/** Builds a transaction. Without a response, its outcome is unknown. */
export function write(
  [callTime, returnTime]: Span,
  request: Steps,
  response: StoreResponse | null = null,
): WriteCall {
  const end = response === null ? Infinity : returnTime;
  return { kind: "write", client: "client", callTime, returnTime: end, request, response };
}

export function readCall(
  [callTime, returnTime]: Span,
  key: string,
  response: StoreResponse,
): ReadCall {
  const request = {
    reads: [rangeRead(key)],
    revision: 0,
    stale: false,
    anyNode: false,
    maxAgeMs: 0,
  };
  return { kind: "read", client: "reader", callTime, returnTime, request, response };
}
