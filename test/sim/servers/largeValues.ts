import { clerkLimits } from "../../../clerk/options.js";
import { rpcDefaults } from "../../../rpc/options.js";
import type { Prng } from "../../support/prng.js";

/** Minimum size of a large value. */
const minBytes = 1024;

/** Matches the keys that hold large values. Clients never append to them. */
const name = /^large/;

export function isLargeKey(key: Uint8Array): boolean {
  return name.test(Buffer.from(key).toString("latin1"));
}

/** Draws a random size, occasionally so close to the limit that the server may reject it. */
export function drawLargeBytes(prng: Prng): number {
  const { maxRequestBytes } = rpcDefaults;
  if (prng.chance(0.2)) return maxRequestBytes - prng.int(0, clerkLimits.requestOverheadBytes);
  return Math.floor(Math.exp(prng.between(Math.log(minBytes), Math.log(maxRequestBytes))));
}

/** Builds a value of the given size by repeating `token`, which must end with a semicolon. */
export function largeValue(token: string, bytes: number): Buffer {
  return Buffer.alloc(bytes, token);
}

/**
 * Summarizes a large value as its token and length, to keep the recorded history small.
 * @throws Error if the value is corrupt.
 */
export function summarizeValue(value: Uint8Array): Buffer {
  const bytes = Buffer.from(value.buffer, value.byteOffset, value.length);
  const token = bytes.toString("latin1", 0, bytes.indexOf(";") + 1);
  if (token === "" || !largeValue(token, bytes.length).equals(bytes))
    throw new Error(`corrupt ${bytes.length}-byte value with token ${token}`);
  return Buffer.from(`${token}${bytes.length}`);
}
