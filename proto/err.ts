import { equalBytes } from "../lib/bytes.js";
import { Outcome } from "./keyValue.js";

/** Values of the `Err` field in replies. Protocol v1 peers recognize only the first three. */
export const Err = {
  ok: "OK",
  noKey: "ErrNoKey",
  wrongLeader: "ErrWrongLeader",
  /** The session is unknown or has expired. The write was not applied. */
  sessionExpired: "ErrSessionExpired",
  /** The resulting value would exceed the size limit. The write was not applied. */
  valueTooLarge: "ErrValueTooLarge",
} as const;

export type Err = (typeof Err)[keyof typeof Err];

const encoder = new TextEncoder();
const bytesByErr = new Map<Err, Uint8Array>(
  Object.values(Err).map((err) => [err, encoder.encode(err)]),
);

export function errBytes(err: Err): Uint8Array {
  return bytesByErr.get(err)!;
}

const okBytes = errBytes(Err.ok);

/** Parses an `Err` field. Returns null for an unknown value. */
export function readErr(bytes: Uint8Array): Err | null {
  // Fast path for the common case.
  if (equalBytes(bytes, okBytes)) return Err.ok;
  for (const [err, known] of bytesByErr) if (equalBytes(bytes, known)) return err;
  return null;
}

/** Preallocated replies, one per `Err` value. */
const replyByErr = new Map<Err, object>(
  Object.values(Err).map((err) => [err, Object.freeze({ Err: errBytes(err), LeaderHint: 0 })]),
);

/** Returns the PutAppendReply for a write's outcome. */
export function writeReply(outcome: Outcome): object {
  return replyByErr.get(toErr(outcome))!;
}

function toErr(outcome: Outcome): Err {
  if (outcome === Outcome.ok) return Err.ok;
  // A put or an append fails in no other way than by exceeding a limit.
  return outcome === Outcome.sessionExpired ? Err.sessionExpired : Err.valueTooLarge;
}
