/**
 * The sessions and pairs of snapshots of format 1, which a cluster of version 1 writes: its older nodes
 * read no other.
 *
 *     session   u16 bytes of the client id | u8 1 if opened, else 0 | u8 0
 *               | i64 first unfinished | i64 applied through | i64 last active in ms
 *               | u16 count of out of order | u16 count of too large
 *               | client id | u16 each: id - applied through - 1 | u16 each: id - base
 *               (base: first unfinished, or applied through if the session was not opened)
 *     pair      u32 bytes of the key | u32 bytes of the value | key | value
 */
import { getU32, putU32 } from "../../lib/bytes.js";
import { Outcome } from "../../proto/keyValue.js";
import { replicated } from "../../proto/limits.js";
import { freshBytes } from "../store/freshBytes.js";
import { outcomeOf, packOutcome } from "./packedOutcome.js";
import type { SessionRecord } from "./sessionTable.js";
import { check, checkClientId, getInt64, setInt64, type VersionRecord } from "./snapshotRecords.js";

export const sessionHeadBytes1 = 32;
export const pairHeadBytes1 = 8;

/** At version 1, every write that was carried out ended in one of these ways. */
const applied = packOutcome(Outcome.ok, 1, false);
const appliedTooLarge = packOutcome(Outcome.valueTooLarge, 1);

interface AppliedRequests {
  /** All requests up to this one were applied; the last request when the session was not opened. */
  readonly through: number;
  readonly outOfOrder: readonly number[];
  readonly tooLarge: readonly number[];
}

export function encodeSession1(session: SessionRecord): Uint8Array {
  const { clientId, opened, floor, lastActiveMs } = session;
  const { through, outOfOrder, tooLarge } = requestsOf(session);
  const size = sessionHeadBytes1 + clientId.length + 2 * (outOfOrder.length + tooLarge.length);
  const record = freshBytes(size);
  const view = viewOf(record);
  view.setUint16(0, clientId.length, true);
  view.setUint16(2, opened ? 1 : 0, true);
  setInt64(record, 4, opened ? floor : 0);
  setInt64(record, 12, through);
  setInt64(record, 20, lastActiveMs);
  view.setUint16(28, outOfOrder.length, true);
  view.setUint16(30, tooLarge.length, true);
  record.set(clientId, sessionHeadBytes1);
  const at = sessionHeadBytes1 + clientId.length;
  writeIds(view, at, outOfOrder, through + 1);
  writeIds(view, at + 2 * outOfOrder.length, tooLarge, floor);
  return record;
}

/** How many bytes follow the head of a session. */
export function sessionBodyBytes1(bytes: Uint8Array, at: number): number {
  const view = viewOf(bytes);
  const idBytes = view.getUint16(at, true);
  const ids = view.getUint16(at + 28, true) + view.getUint16(at + 30, true);
  checkClientId(idBytes);
  check(ids <= 2 * replicated.maxSessionWindow, "a session's count of requests");
  return idBytes + 2 * ids;
}

export function decodeSession1(record: Uint8Array): SessionRecord {
  const view = viewOf(record);
  const idEnd = sessionHeadBytes1 + view.getUint16(0, true);
  const outOfOrderEnd = idEnd + 2 * view.getUint16(28, true);
  const opened = view.getUint16(2, true) === 1;
  const firstUnfinished = getInt64(record, 4);
  const through = getInt64(record, 12);
  check(opened ? firstUnfinished > 0 : firstUnfinished === 0, "a session's first request");
  check(!opened || through >= firstUnfinished - 1, "a session's last request");
  const floor = opened ? firstUnfinished : through;
  const outOfOrder = readIds(record.subarray(idEnd, outOfOrderEnd), through + 1);
  const tooLarge = readIds(record.subarray(outOfOrderEnd), floor);
  return {
    clientId: record.subarray(sessionHeadBytes1, idEnd),
    opened,
    floor,
    lastActiveMs: getInt64(record, 20),
    outcomes: outcomesOf(floor, { through, outOfOrder, tooLarge }),
  };
}

export function writePairHead1(into: Uint8Array, at: number, { key, value }: VersionRecord): void {
  putU32(into, at, key.length);
  putU32(into, at + 4, value.length);
}

/** Reads the pair that begins at `at`. Its key and value are views. */
export function readPair1(bytes: Uint8Array, at: number): VersionRecord {
  const keyAt = bytes.byteOffset + at + pairHeadBytes1;
  const keyBytes = getU32(bytes, at);
  return {
    key: new Uint8Array(bytes.buffer, keyAt, keyBytes),
    value: new Uint8Array(bytes.buffer, keyAt + keyBytes, getU32(bytes, at + 4)),
    createRevision: 1,
    modRevision: 1,
    version: 1,
    reference: 0,
  };
}

function requestsOf({ opened, floor, outcomes }: SessionRecord): AppliedRequests {
  const firstMissing = outcomes.indexOf(0);
  const inOrder = firstMissing < 0 ? outcomes.length : firstMissing;
  const places = [...outcomes.keys()].filter((i) => outcomes[i] !== 0);
  const isTooLarge = (i: number): boolean => outcomeOf(outcomes[i]!) === Outcome.valueTooLarge;
  return {
    through: opened ? floor + inOrder - 1 : floor,
    outOfOrder: places.filter((i) => i > inOrder).map((i) => floor + i),
    tooLarge: places.filter(isTooLarge).map((i) => floor + i),
  };
}

function outcomesOf(floor: number, { through, outOfOrder, tooLarge }: AppliedRequests): number[] {
  const last = outOfOrder.at(-1) ?? through;
  check(last - floor < replicated.maxSessionWindow, "a session's last request");
  const outcomes = [];
  for (let id = floor; id <= last; id++) outcomes.push(id <= through ? applied : 0);
  for (const id of outOfOrder) outcomes[id - floor] = applied;
  for (const id of tooLarge) {
    check(id <= last, "a request's id");
    outcomes[id - floor] = appliedTooLarge;
  }
  return outcomes;
}

function writeIds(view: DataView, at: number, ids: readonly number[], base: number): void {
  for (const [i, id] of ids.entries()) view.setUint16(at + 2 * i, id - base, true);
}

function readIds(bytes: Uint8Array, base: number): number[] {
  const ids = [];
  for (let at = 0; at < bytes.length; at += 2) {
    const offset = bytes[at]! | (bytes[at + 1]! << 8);
    check(offset < replicated.maxSessionWindow, "a request's id");
    ids.push(base + offset);
  }
  return ids;
}

function viewOf(bytes: Uint8Array): DataView {
  return new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
}
