/**
 * The store's log commands. After the head (see cluster/commandHead.ts), the body depends on the kind:
 *
 *     Write    1   u32 max keys | u32 max result bytes | u8 length | credential | the client's WriteRequest, verbatim
 *     Lease    2   for each renewed lease: u8 ID length | ID
 *     Access   3   u48 expected revision | all users and roles, see AccessRecord
 *     Session  5   u8 action | u8 length | credential | client ID
 *     History  6   f64 revision to compact at | f64 each: the fields of `Retention`
 *     Batch    7   like Write, with the client's WriteBatchRequest
 *
 * Numbers are little-endian.
 */

import { getU48, headBytes, putU48, withHead } from "../../../cluster/commandHead.js";
import { getU32, noBytes, putU32 } from "../../../lib/bytes.js";
import type { WriteRequest } from "../../../proto/keyValue.js";
import {
  writeBatchRequestCodec,
  writeRequestCodec,
  type ReceivedWrite,
} from "../../../proto/keyValueCodecs.js";
import { MessageReader } from "../../../rpc/messageReader.js";

export const writeKind = 1;
export const leaseKind = 2;
export const accessKind = 3;
export const sessionKind = 5;
export const historyKind = 6;
export const batchKind = 7;
const credentialAt = headBytes + 9;
const revisionBytes = 6;

/**
 * Limits on the cost of one request. They are settings of the node that received it, and are logged with a write so
 * that all replicas enforce the same ones.
 */
export interface CostLimits {
  /** Keys visited by comparisons, reads, deletes and lease revocations. Below 2^32. */
  readonly maxKeys: number;
  /** Bytes of results, and of values that the transaction copies. Below 2^32. */
  readonly maxBytes: number;
}

/**
 * Encodes a Write or a Batch, whose head is filled in when it is proposed.
 * @param request an encoded WriteRequest or WriteBatchRequest, which is copied.
 * @param credential identifies the user; see `getCredential`.
 */
export function encodeWrite(
  request: Uint8Array,
  credential: Uint8Array,
  { maxKeys, maxBytes }: CostLimits,
  kind = writeKind,
): Uint8Array {
  const command = withHead(kind, 0, 9 + credential.length + request.length);
  putU32(command, headBytes, maxKeys);
  putU32(command, headBytes + 4, maxBytes);
  command[credentialAt - 1] = credential.length;
  for (let i = 0; i < credential.length; i++) command[credentialAt + i] = credential[i]!;
  command.set(request, getRequestOffset(command));
  return command;
}

/** @param expected the revision of the `AccessRecord` to replace (compare-and-swap). */
export function encodeAccess(
  logTimeMs: number,
  expected: number,
  document: Uint8Array,
): Uint8Array {
  const command = withHead(accessKind, logTimeMs, revisionBytes + document.length);
  putU48(command, headBytes, expected);
  command.set(document, headBytes + revisionBytes);
  return command;
}

export const SessionAction = { open: 0, close: 1 } as const;
export type SessionAction = (typeof SessionAction)[keyof typeof SessionAction];

export interface SessionEntry {
  readonly action: SessionAction;
  /** Identifies the owner of the session; see `getCredential`. */
  readonly credential: Uint8Array;
  readonly clientId: Uint8Array;
}

export function encodeSession({ action, credential, clientId }: SessionEntry): Uint8Array {
  const body = Buffer.concat([Uint8Array.of(action, credential.length), credential, clientId]);
  const command = withHead(sessionKind, 0, body.length);
  command.set(body, headBytes);
  return command;
}

/** Decodes a Session command without copying its byte fields. */
export function decodeSession(command: Uint8Array): SessionEntry {
  const clientIdAt = headBytes + 2 + command[headBytes + 1]!;
  const credential = command.subarray(headBytes + 2, clientIdAt);
  return {
    action: command[headBytes] as SessionAction,
    credential,
    clientId: command.subarray(clientIdAt),
  };
}

export function getWriteLimits(command: Uint8Array): CostLimits {
  return { maxKeys: getU32(command, headBytes), maxBytes: getU32(command, headBytes + 4) };
}

/** Returns the credential in a Write command, as a zero-copy view. */
export function getWriteCredential(command: Uint8Array): Uint8Array {
  return command[credentialAt - 1] === 0
    ? noBytes
    : command.subarray(credentialAt, getRequestOffset(command));
}

/** Returns the offset of the WriteRequest in a Write command. */
export function getRequestOffset(command: Uint8Array): number {
  return credentialAt + command[credentialAt - 1]!;
}

/** Decodes a Write command without copying its byte fields. @throws RpcError if it is malformed. */
export function decodeWrite(command: Uint8Array): ReceivedWrite {
  return writeRequestCodec.decodePart!(command, getRequestOffset(command), command.length);
}

/** Whether the command is a Write or a Batch. */
export function hasWrites(command: Uint8Array): boolean {
  return command[0] === writeKind || command[0] === batchKind;
}

/** Like `decodeWrite`, for a Write or a Batch. */
export function decodeWrites(command: Uint8Array): readonly WriteRequest[] {
  if (command[0] === writeKind) return [decodeWrite(command)];
  return writeBatchRequestCodec.decodePart!(command, getRequestOffset(command), command.length)
    .writes;
}

/** Returns the number of writes in a Batch that a node has validated, without decoding them. */
export function countBatchWrites(command: Uint8Array): number {
  const reader = new MessageReader(command.subarray(getRequestOffset(command)));
  let count = 0;
  for (; reader.pos < reader.len; count++) reader.skipType(reader.tag() & 7);
  return count;
}

/** Decodes an Access command. The document is a zero-copy view. */
export function decodeAccess(command: Uint8Array): { expected: number; document: Uint8Array } {
  const document = command.subarray(headBytes + revisionBytes);
  return { expected: getU48(command, headBytes), document };
}

/**
 * The Lease entry renews the listed leases, and then expires the leases that are due at its log time.
 * @param renewed the IDs of shared leases.
 */
export function encodeLeaseEntry(logTimeMs: number, renewed: readonly Uint8Array[]): Uint8Array {
  const bytes = renewed.reduce((sum, id) => sum + 1 + id.length, 0);
  const command = withHead(leaseKind, logTimeMs, bytes);
  let at = headBytes;
  for (const id of renewed) {
    command[at] = id.length;
    command.set(id, at + 1);
    at += 1 + id.length;
  }
  return command;
}

/** Returns the lease IDs in a Lease entry, as zero-copy views. */
export function getRenewedLeases(command: Uint8Array): Uint8Array[] {
  const leases = [];
  for (let at = headBytes; at < command.length; at += 1 + command[at]!)
    leases.push(command.subarray(at + 1, at + 1 + command[at]!));
  return leases;
}

/** A field is 0 until it is first set. */
export interface Retention {
  /** The policy that an administrator has chosen. Only the leader acts on it: see `Compactor`. */
  readonly maxAgeMs: number;
  readonly maxBytes: number;
  /** The size limit that every replica enforces: `maxBytes`, or less if the nodes lack the memory. */
  readonly limitBytes: number;
}

export const noRetention: Retention = { maxAgeMs: 0, maxBytes: 0, limitBytes: 0 };

/** The History entry compacts the history and changes its retention. Each field is 0 if it does not change. */
export interface HistoryEntry extends Retention {
  readonly revision: number;
}

const fields = ["revision", "maxAgeMs", "maxBytes", "limitBytes"] as const;
const fieldBytes = 8;

export function encodeHistoryEntry(logTimeMs: number, entry: Partial<HistoryEntry>): Uint8Array {
  const command = withHead(historyKind, logTimeMs, fields.length * fieldBytes);
  const body = new DataView(command.buffer, command.byteOffset + headBytes);
  for (const [i, name] of fields.entries()) body.setFloat64(i * fieldBytes, entry[name] ?? 0, true);
  return command;
}

export function decodeHistoryEntry(command: Uint8Array): HistoryEntry {
  const body = new DataView(command.buffer, command.byteOffset + headBytes);
  const get = (i: number): number => body.getFloat64(i * fieldBytes, true);
  return { revision: get(0), maxAgeMs: get(1), maxBytes: get(2), limitBytes: get(3) };
}
