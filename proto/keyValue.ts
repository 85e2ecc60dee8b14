/**
 * The messages of the service `KeyValue`, as the Clerk, the service and the state machine use them.
 * keyValue.proto explains the fields, and keyValueCodecs.ts has their codecs.
 */
import { equalBytes, noBytes } from "../lib/bytes.js";

export const Outcome = {
  ok: 0,
  comparedFalse: 1,
  wrongLeader: 2,
  sessionExpired: 3,
  valueTooLarge: 4,
  notANumber: 5,
  leaseNotFound: 6,
  leaseExists: 7,
  revisionGone: 8,
  revisionAhead: 9,
  tooManyKeys: 10,
} as const;
export type Outcome = (typeof Outcome)[keyof typeof Outcome];

/** The keys from `key` up to `end`. An empty end: only `key`. An end of one zero byte: all from `key` on. */
export interface Range {
  readonly key: Uint8Array;
  readonly end: Uint8Array;
}

export const Target = {
  value: 0,
  version: 1,
  createRevision: 2,
  modRevision: 3,
  lease: 4,
} as const;
export type Target = (typeof Target)[keyof typeof Target];

export const Relation = { equal: 0, notEqual: 1, less: 2, greater: 3 } as const;
export type Relation = (typeof Relation)[keyof typeof Relation];

export interface Compare extends Range {
  readonly target: Target;
  readonly relation: Relation;
  readonly number: number;
  readonly value: Uint8Array;
}

export const OperationKind = {
  put: 0,
  append: 1,
  delete: 2,
  add: 3,
  read: 4,
  grant: 5,
  revoke: 6,
  forget: 7,
} as const;
export type OperationKind = (typeof OperationKind)[keyof typeof OperationKind];

/** The fields of an `Operation` beside its kind, each with a bit of its own. */
export const operationFields = {
  key: 1,
  value: 2,
  end: 4,
  lease: 8,
  ttl_ms: 16,
  keep_value: 32,
  keep_lease: 64,
  number: 128,
  read: 256,
  previous: 512,
} as const;

const field = operationFields;

interface KindOfOperation {
  readonly name: string;
  /** A service refuses other fields, because they would have no effect. */
  readonly fields: number;
  readonly needed?: number;
  /** A store that is full refuses this kind. `DataLimit` itself decides about puts and adds. */
  readonly addsData?: boolean;
}

export const operationKinds: Readonly<Record<OperationKind, KindOfOperation>> = {
  [OperationKind.put]: {
    name: "PUT",
    fields:
      field.key |
      field.value |
      field.lease |
      field.ttl_ms |
      field.keep_value |
      field.keep_lease |
      field.previous,
  },
  [OperationKind.append]: { name: "APPEND", fields: field.key | field.value, addsData: true },
  [OperationKind.delete]: { name: "DELETE", fields: field.key | field.end | field.previous },
  [OperationKind.add]: { name: "ADD", fields: field.key | field.number },
  [OperationKind.read]: { name: "READ", fields: field.read | field.previous, needed: field.read },
  [OperationKind.grant]: {
    name: "GRANT",
    fields: field.lease | field.ttl_ms,
    needed: field.lease | field.ttl_ms,
    addsData: true,
  },
  [OperationKind.revoke]: { name: "REVOKE", fields: field.lease, needed: field.lease },
  [OperationKind.forget]: { name: "COMPACT", fields: field.number, needed: field.number },
};

export interface RangeRead extends Range {
  readonly limit: number;
  readonly reverse: boolean;
  readonly keysOnly: boolean;
  readonly countOnly: boolean;
}

export interface KvOperation extends Range {
  readonly kind: OperationKind;
  readonly value: Uint8Array;
  readonly lease: Uint8Array;
  readonly ttlMs: number;
  readonly keepValue: boolean;
  readonly keepLease: boolean;
  readonly number: number;
  readonly read: RangeRead | null;
  readonly previous: boolean;
}

export interface WriteRequest {
  readonly clientId: Uint8Array;
  readonly requestId: number;
  readonly firstUnfinished: number;
  readonly compares: readonly Compare[];
  readonly operations: readonly KvOperation[];
  readonly otherwise: readonly KvOperation[];
}

export interface KvEntry {
  readonly key: Uint8Array;
  readonly value: Uint8Array;
  readonly createRevision: number;
  readonly modRevision: number;
  readonly version: number;
  readonly lease: Uint8Array;
  readonly ttlMs: number;
}

export interface Result {
  readonly entries: readonly KvEntry[];
  readonly count: number;
  readonly more: boolean;
}

/** `WriteReply` or `ReadReply`. */
export interface KvReply {
  readonly outcome: Outcome;
  /** The leader's id plus 1; 0 when it is not known. */
  readonly leader: number;
  readonly revision: number;
  readonly results: readonly Result[];
  /** Only in a `ReadReply`. */
  readonly ageMs?: number;
  /** Only in a `ReadReply`. */
  readonly history?: Uint8Array;
}

export interface ReadRequest {
  readonly reads: readonly RangeRead[];
  readonly revision: number;
  readonly stale: boolean;
  readonly anyNode: boolean;
  readonly maxAgeMs: number;
}

export interface WatchRequest {
  readonly ranges: readonly Range[];
  readonly from: number;
  readonly previous: boolean;
  readonly history: Uint8Array;
}

export interface WatchEvent {
  readonly entry: KvEntry;
  readonly previous: KvEntry | null;
}

export interface WatchReply {
  readonly outcome: Outcome;
  readonly revision: number;
  readonly events: readonly WatchEvent[];
  readonly history: Uint8Array;
}

export interface KeepAliveRequest {
  readonly leases: readonly Uint8Array[];
  readonly look: boolean;
}

export interface KeepAliveReply {
  readonly outcome: Outcome;
  readonly leader: number;
  readonly ttlMs: readonly number[];
}

/** The `end` of a range that has no last key. */
export const endOfKeys: Uint8Array = Uint8Array.of(0);

/** All keys that begin with `prefix`. */
export function prefixRange(prefix: Uint8Array): Range {
  let length = prefix.length;
  while (length > 0 && prefix[length - 1] === 0xff) length--;
  if (length === 0) return { key: prefix, end: endOfKeys };
  // Not `prefix.slice`, which shares the memory of a Buffer.
  const end = Uint8Array.from(prefix.subarray(0, length));
  end[length - 1]!++;
  return { key: prefix, end };
}

/** Whether a key that does not come before the range is in it. */
export function isBeforeEnd(key: Uint8Array, range: Range): boolean {
  const { key: first, end } = range;
  if (end.length === 0) return Buffer.compare(key, first) <= 0;
  return equalBytes(end, endOfKeys) || Buffer.compare(key, end) < 0;
}

/** Holds if the key exists. */
export function existence(key: Uint8Array): Compare {
  const exists = { target: Target.version, relation: Relation.greater, number: 0 };
  return { key, end: noBytes, value: noBytes, ...exists };
}

/** Whether some key may be in both ranges. */
export function areOverlapping(a: Range, b: Range): boolean {
  return isBeforeEnd(a.key, b) && isBeforeEnd(b.key, a);
}

/**
 * How long a lease will live at least after it was granted or renewed, also when another node takes over the
 * lead: that node does not know of the last renewals, and gives all leases this time.
 */
export function promisedMs(ttlMs: number): number {
  return Math.ceil((ttlMs * 2) / 3);
}
