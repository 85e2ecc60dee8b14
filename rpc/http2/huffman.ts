/**
 * How many bits the code of each symbol has (RFC 7541, appendix B), as digits of base 36. The last symbol, 256,
 * is the end of a string and must never occur. Codes of one length are consecutive numbers in the
 * order of their symbols, and the next length goes on from there: so the lengths tell all codes.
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
/** For each length: the first number that is no code of this length, but the begin of a longer one. */
const limits = new Uint32Array(maxBits + 1);
/** For each length: what to add to a code to get its place in `symbols`. */
const places = new Int32Array(maxBits + 1);
/** For each value of the next eight bits: length and symbol of their first code; 0 for a longer code. */
const shortCodes = new Uint16Array(256);

let code = 0;
for (let bits = 1; bits <= maxBits; bits++) {
  code *= 2;
  places[bits] = symbols.length - code;
  for (let symbol = 0; symbol <= endOfString; symbol++) {
    if (parseInt(codeBits[symbol]!, 36) !== bits) continue;
    if (bits <= 8)
      shortCodes.fill((bits << 8) | symbol, code << (8 - bits), (code + 1) << (8 - bits));
    symbols.push(symbol);
    code++;
  }
  limits[bits] = code;
}

/** Decodes `bytes[start..end)`; returns null if that is no valid string. */
export function decodeHuffman(bytes: Uint8Array, start: number, end: number): string | null {
  const text = Buffer.allocUnsafe(Math.ceil(((end - start) * 8) / 5));
  let length = 0;
  // Both count bits.
  let at = start * 8;
  const last = end * 8;
  while (at < last) {
    const byte = at >> 3;
    const following = byte + 1 < end ? bytes[byte + 1]! : 0xff;
    const next = (((bytes[byte]! << 8) | following) >> (8 - (at & 7))) & 0xff;
    // The last byte is filled up with ones.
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
    const symbol = symbols[places[bits]! + long]!;
    if (symbol === endOfString) return null;
    text[length++] = symbol;
  }
  return at > last ? null : text.toString("latin1", 0, length);
}
