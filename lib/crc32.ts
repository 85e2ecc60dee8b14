// A named import would fail with a SyntaxError on versions that lack the function.

import zlib from "node:zlib";

if (typeof zlib.crc32 !== "function") {
  throw new Error(
    `Node.js ${process.versions.node} is not supported, because it lacks zlib.crc32: upgrade to 20.15 or a later 20.x, or to 22.2 or later`,
  );
}

/**
 * Returns the CRC-32 of `bytes[start..end)`. To extend a checksum, pass it as `seed`: crc32(b, 0, n, crc32(a)) =
 * crc32(ab). A call costs about as much as checksumming several hundred bytes, so prefer few large inputs.
 */
export function crc32(bytes: Uint8Array, start = 0, end = bytes.length, seed = 0): number {
  // zlib returns 0 instead of the seed for an empty array that has no memory.
  if (start >= end) return seed;
  return zlib.crc32(end - start === bytes.length ? bytes : bytes.subarray(start, end), seed);
}
