/**
 * Session names for protocol v1 clients. All C++ clerks share one ClientId and number their requests from 1, so a
 * node assigns each client process its own session, called an incarnation of the ClientId.
 */
import { equalBytes, noBytes } from "../../lib/bytes.js";
import { crc32 } from "../../lib/crc32.js";
import { freshBytes } from "../../lib/freshBytes.js";
import type { Op } from "./boostOp.js";
import type { Sessions } from "../state/sessions.js";

/** Length of the suffix `#<server>.<counter>`, both in base 36, that follows the ClientId. */
export const incarnationSuffixBytes = 19;
const serverDigits = 11;
const countDigits = 6;
const hash = 0x23;
const dot = 0x2e;

/** Creates a unique session name: `server` is a random number that identifies the node's process. */
export function incarnationName(clientId: Uint8Array, server: number, count: number): Uint8Array {
  const suffix = `#${base36(server, serverDigits)}.${base36(count, countDigits)}`;
  const name = freshBytes(clientId.length + incarnationSuffixBytes);
  name.set(clientId);
  name.set(Buffer.from(suffix, "latin1"), clientId.length);
  return name;
}

function base36(number: number, digits: number): string {
  return number.toString(36).padStart(digits, "0");
}

/** Returns the length of the ClientId in an incarnation name, or -1 if `name` is not one. */
export function getClientIdLength(name: Uint8Array): number {
  const bytes = name.length - incarnationSuffixBytes;
  return name[bytes] === hash && name[bytes + 1 + serverDigits] === dot ? bytes : -1;
}

/** Upper bound on the request IDs that `stampedId` accepts. It covers int32 and keeps the result a safe integer. */
export const maxStampableId = 2 ** 32;
const stampBits = 20;

/**
 * Returns a deduplication ID that combines the RequestId with a 20-bit checksum of the write. The checksum
 * distinguishes a retry from another client's write with the same RequestId. The result preserves RequestId order.
 */
export function stampedId({ operation, requestId, key, value }: Op): number {
  const head = Buffer.from(`${operation} ${key.length} `, "latin1");
  let sum = 0;
  for (const part of [head, key, value]) sum = crc32(part, 0, part.length, sum);
  return requestId * 2 ** stampBits + (sum >>> (32 - stampBits));
}

/** Returns the ID used for deduplication: `stampedId` for a protocol v1 session, otherwise the plain request ID. */
export function toSessionRequestId(op: Op): number {
  const isStamped = getClientIdLength(op.clientId) >= 0 && Math.abs(op.requestId) <= maxStampableId;
  return isStamped ? stampedId(op) : op.requestId;
}

/** Reverses `toSessionRequestId`, for the log of a cluster whose C++ nodes need the plain request ID. */
export function toPlainRequestId(op: Op): number {
  const requestId = Math.floor(op.requestId / 2 ** stampBits);
  return toSessionRequestId({ ...op, requestId }) === op.requestId ? requestId : op.requestId;
}

/** Returns the incarnations of the op's ClientId whose last write is identical to `op`. */
export function findIncarnations(sessions: Sessions, op: Op, owner = noBytes): Uint8Array[] {
  return sessions.findByLastRequest(stampedId(op), owner).filter((name) => {
    const bytes = getClientIdLength(name);
    return bytes >= 0 && equalBytes(name.subarray(0, bytes), op.clientId);
  });
}
