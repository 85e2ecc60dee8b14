/**
 * The names that sessions of revision-1 clients have in the log. All C++ clerks have the same ClientId
 * and count their requests from 1, so the leader gives each client process a session of its own, an
 * "incarnation" of the ClientId.
 */
import { equalBytes } from "../../lib/bytes.js";
import { crc32c } from "../../lib/crc32c.js";
import { freshBytes } from "../store/freshBytes.js";
import type { Op } from "../op/op.js";
import type { Sessions } from "../state/sessions.js";

/** After the ClientId come `#`, the term in base 36, `.` and a count within the term. */
export const incarnationSuffixBytes = 19;
const termDigits = 11;
const countDigits = 6;
const hash = 0x23;
const dot = 0x2e;

/** The name is new: a term has one leader, which uses each count once. */
export function incarnationName(clientId: Uint8Array, term: number, count: number): Uint8Array {
  const suffix = `#${base36(term, termDigits)}.${base36(count, countDigits)}`;
  const name = freshBytes(clientId.length + incarnationSuffixBytes);
  name.set(clientId);
  name.set(Buffer.from(suffix, "latin1"), clientId.length);
  return name;
}

function base36(number: number, digits: number): string {
  return number.toString(36).padStart(digits, "0");
}

/** How many bytes of an incarnation's name are its ClientId; -1 when `name` is another name. */
export function clientIdBytesOf(name: Uint8Array): number {
  const bytes = name.length - incarnationSuffixBytes;
  return name[bytes] === hash && name[bytes + 1 + termDigits] === dot ? bytes : -1;
}

/** Above any int32, the type of a C++ clerk's ids; stamped ids are still safe integers. */
export const maxStampableId = 2 ** 32;
const stampBits = 20;

/**
 * The RequestId followed by 20 bits of a checksum of the write. Two processes use the same ids, but
 * only a retry has the same content too. Stamped ids ascend as the RequestIds do.
 */
export function stampedId({ operation, requestId, key, value }: Op): number {
  const head = Buffer.from(`${operation} ${key.length} `, "latin1");
  let sum = 0;
  for (const part of [head, key, value]) sum = crc32c(part, 0, part.length, sum);
  return requestId * 2 ** stampBits + (sum >>> (32 - stampBits));
}

/** The id under which the session of `op` records it: stamped if the session is an incarnation. */
export function toSessionRequestId(op: Op): number {
  const isStamped = clientIdBytesOf(op.clientId) >= 0 && Math.abs(op.requestId) <= maxStampableId;
  return isStamped ? stampedId(op) : op.requestId;
}

/** Names of the incarnations of the op's ClientId whose last write is identical to `op`. */
export function findIncarnations(sessions: Sessions, op: Op): Uint8Array[] {
  return sessions.findByLastRequest(stampedId(op)).filter((name) => {
    const bytes = clientIdBytesOf(name);
    return bytes >= 0 && equalBytes(name.subarray(0, bytes), op.clientId);
  });
}
