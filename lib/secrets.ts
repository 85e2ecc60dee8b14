/** Operations on the membership secrets (`Members.secrets`). */

import { createHmac, randomBytes, timingSafeEqual } from "node:crypto";

export function createSecret(): string {
  return randomBytes(32).toString("base64url");
}

/** Computes an HMAC-SHA-256. A result is valid only for its `purpose`. */
export function computeMac(
  secret: string | Uint8Array,
  purpose: string,
  message: string | Uint8Array = "",
): Buffer {
  return createHmac("sha256", secret).update(`mprpc-raft ${purpose}\n`).update(message).digest();
}

/** Compares in constant time. */
export function isSameMac(expected: Uint8Array, actual: Uint8Array): boolean {
  return expected.length === actual.length && timingSafeEqual(expected, actual);
}

/** Returns a public name for a secret: 16 hex digits. */
export function getSecretId(secret: string | Uint8Array): string {
  return computeMac(secret, "key id").toString("hex", 0, 8);
}
