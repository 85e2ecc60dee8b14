/**
 * Code length in bits of each symbol (RFC 7541, appendix B), as base-36 digits. The last symbol, 256, is EOS and must
 * never occur. The code is canonical, so the lengths fully determine the codes.
 */
const codeBits =
  "dnsssssssoussussssssssusssssssss6aacd68baa8b8666555666666678f6ca" +
  "d67777777777777777777777878djde6f56565666577666567655677777fbeds" +
  "kmkkmmmnmnnnnnonoomnonnnnlmnmnnomlkmmnnlnmmolmnnllmlnmnnkmmmnmmn" +
  "qqkjmnmpqqqrrqopjlqrrqrollqqsrrrkoklmllnmmppooqnqrqqrrrrrsrrrrrq" +
  "u";

const maxBits = 30;
const endOfString = 256;
/** Symbols in the order of their codes. */
const symbols: number[] = [];
/** Per code length: the smallest value that is a prefix of a longer code rather than a code itself. */
const limits = new Uint32Array(maxBits + 1);
/** Per code length: the offset from a code to its index in `symbols`. */
const offsets = new Int32Array(maxBits + 1);
/** Lookup table on the next eight bits: code length and symbol, or 0 for a longer code. */
const shortCodes = new Uint16Array(256);

let code = 0;
for (let bits = 1; bits <= maxBits; bits++) {
  code *= 2;
  offsets[bits] = symbols.length - code;
  for (let symbol = 0; symbol <= endOfString; symbol++) {
    if (parseInt(codeBits[symbol]!, 36) !== bits) continue;
    if (bits <= 8)
      shortCodes.fill((bits << 8) | symbol, code << (8 - bits), (code + 1) << (8 - bits));
    symbols.push(symbol);
    code++;
  }
  limits[bits] = code;
}

/** Holds all but the longest texts. Space from Node's pool would be kept alive by the application's small Buffers. */
const scratch = Buffer.allocUnsafeSlow(4096);

/** Decodes `bytes[start..end)`. Returns null if the encoding is invalid. */
export function decodeHuffman(bytes: Uint8Array, start: number, end: number): string | null {
  const maxLength = Math.ceil(((end - start) * 8) / 5);
  const text = maxLength <= scratch.length ? scratch : Buffer.allocUnsafeSlow(maxLength);
  let length = 0;
  // `at` and `last` are bit offsets.
  let at = start * 8;
  const last = end * 8;
  while (at < last) {
    const byte = at >> 3;
    const following = byte + 1 < end ? bytes[byte + 1]! : 0xff;
    const next = (((bytes[byte]! << 8) | following) >> (8 - (at & 7))) & 0xff;
    // The last byte is padded with ones.
    if (next === 0xff && last - at < 8) break;
    const short = shortCodes[next]!;
    if (short !== 0) {
      at += short >> 8;
      text[length++] = short & 0xff;
      continue;
    }
    let long = next;
    let bits = 8;
    at += 8;
    do {
      if (at >= last) return null;
      long = long * 2 + ((bytes[at >> 3]! >> (7 - (at & 7))) & 1);
      at++;
      bits++;
    } while (long >= limits[bits]!);
    const symbol = symbols[offsets[bits]! + long]!;
    if (symbol === endOfString) return null;
    text[length++] = symbol;
  }
  return at > last ? null : text.toString("latin1", 0, length);
}
