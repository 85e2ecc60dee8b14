import { ByteWriter } from "../byteWriter.js";
import type { HeaderList } from "../http/transport.js";
import { staticFields } from "./headerFields.js";

const indexes = new Map<string, number>();
for (const [at, { name, value }] of staticFields.entries()) {
  if (!indexes.has(name)) indexes.set(name, at + 1);
  indexes.set(`${name} ${value}`, at + 1);
}

const encoded = new WeakMap<HeaderList, Uint8Array>();

/**
 * Returns a list's cached encoding. It uses neither the dynamic table nor Huffman coding, so it is valid on every
 * connection.
 */
export function encodedHeaders(list: HeaderList): Uint8Array {
  let block = encoded.get(list);
  if (block === undefined) encoded.set(list, (block = encodeHeaders(list)));
  return block;
}

/** Scratch writer, shared to avoid an allocation per header list. */
const writer = new ByteWriter();

function encodeHeaders(list: HeaderList): Uint8Array {
  writer.reset();
  for (let at = 0; at < list.length; at += 2) {
    const name = list[at]!;
    const value = list[at + 1]!;
    const index = indexes.get(`${name} ${value}`);
    if (index !== undefined) {
      writeInteger(0x80, 7, index);
      continue;
    }
    const nameIndex = indexes.get(name) ?? 0;
    writeInteger(0, 4, nameIndex);
    if (nameIndex === 0) writeText(name);
    writeText(value);
  }
  return writer.finish();
}

function writeText(text: string): void {
  writeInteger(0, 7, text.length);
  writer.raw(Buffer.from(text, "latin1"));
}

/** RFC 7541, section 5.1. `kind` holds the bits that precede the integer's prefix. */
function writeInteger(kind: number, prefixBits: number, value: number): void {
  const maxPrefix = (1 << prefixBits) - 1;
  if (value < maxPrefix) writer.byte(kind | value);
  // The remainder is encoded like a protobuf varint.
  else writer.byte(kind | maxPrefix).uint32(value - maxPrefix);
}
