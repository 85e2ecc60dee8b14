import { emptyBuffer } from "../../lib/bytes.js";
import { Http2Error, type HeaderList } from "../http/transport.js";
import { Http2Violation } from "./frames.js";
import { FieldRule, createField, pseudoFields, staticFields, type Field } from "./headerFields.js";
import { decodeHuffman } from "./huffman.js";

/** Maximum dynamic table size per connection; a client may choose a smaller one. */
const maxTableBytes = 4096;
/** Maximum number of table entries, since each one counts as at least 32 bytes. */
const maxTableFields = maxTableBytes / 32;
/** Maximum encoded size of a cached header list. */
const maxCachedBlockBytes = 256;
/** Maximum decoded integer, far above any valid length or index. */
const maxInteger = 2 ** 28;
/** A header list above this multiple of `maxHeaderBytes` closes the connection instead of failing one request. */
export const maxHeaderBlockFactor = 4;

/** The HPACK dynamic table. */
class FieldTable {
  readonly #fields: (Field | undefined)[] = [];
  /** Total number of fields added; field n is stored at n % maxTableFields. */
  #added = 0;
  #count = 0;
  #bytes = 0;
  #maxBytes = maxTableBytes;
  #changes = 0;

  /** Incremented whenever existing indexes may be invalidated. */
  get changes(): number {
    return this.#changes;
  }

  add(field: Field): void {
    this.#changes++;
    this.#evict(field.size);
    if (field.size > this.#maxBytes) return;
    this.#fields[this.#added++ % maxTableFields] = field;
    this.#count++;
    this.#bytes += field.size;
  }

  /** `age` 0 is the most recently added field. */
  get(age: number): Field | undefined {
    return age < this.#count ? this.#fields[(this.#added - 1 - age) % maxTableFields] : undefined;
  }

  resize(maxBytes: number): void {
    this.#changes++;
    this.#maxBytes = maxBytes;
    this.#evict(0);
  }

  #evict(bytes: number): void {
    while (this.#count > 0 && this.#bytes + bytes > this.#maxBytes) {
      const oldest = (this.#added - this.#count--) % maxTableFields;
      this.#bytes -= this.#fields[oldest]!.size;
      this.#fields[oldest] = undefined;
    }
  }
}

/** Decodes one connection's header blocks (RFC 7541), which must be passed in order. */
export class HpackDecoder {
  readonly #maxListBytes: number;
  readonly #table = new FieldTable();
  #bytes = emptyBuffer;
  #at = 0;
  #end = 0;
  #rules = 0;
  #listBytes = 0;
  /** The last list and its encoding, cached because many clients resend identical headers. */
  #last: HeaderList | null = null;
  readonly #lastBytes = Buffer.alloc(maxCachedBlockBytes);
  /** -1 if the last block is not cached, for example because it modified the table. */
  #lastLength = -1;

  constructor(maxListBytes: number) {
    this.#maxListBytes = maxListBytes;
  }

  /** The union of the `FieldRule` bits of the last list's fields. */
  get rules(): number {
    return this.#rules;
  }

  /** The decoded size of the last list. */
  get listBytes(): number {
    return this.#listBytes;
  }

  /**
   * Returns null if the list exceeds `maxListBytes`. It is still decoded in full, to keep the dynamic table in sync.
   * @throws Http2Violation if the block is malformed, or exceeds that limit by `maxHeaderBlockFactor`.
   */
  decode(bytes: Buffer, start: number, end: number): HeaderList | null {
    const length = end - start;
    if (length === this.#lastLength && this.#isLast(bytes, start)) return this.#last;
    const { changes } = this.#table;
    this.#last = this.#decode(bytes, start, end);
    // Release the buffer, so that an idle connection does not retain its last request.
    this.#bytes = emptyBuffer;
    const cacheable = length <= maxCachedBlockBytes && this.#table.changes === changes;
    this.#lastLength = cacheable ? bytes.copy(this.#lastBytes, 0, start, end) : -1;
    return this.#last;
  }

  #isLast(bytes: Buffer, start: number): boolean {
    for (let i = 0; i < this.#lastLength; i++)
      if (bytes[start + i] !== this.#lastBytes[i]) return false;
    return true;
  }

  #decode(bytes: Buffer, start: number, end: number): HeaderList | null {
    this.#bytes = bytes;
    this.#at = start;
    this.#end = end;
    const list: string[] = [];
    let listBytes = 0;
    let rules = 0;
    let pseudoAllowed = true;
    while (this.#at < end) {
      const field = this.#next(listBytes === 0);
      if (field === null) continue;
      const { rule } = field;
      if ((rule & pseudoFields) === 0) pseudoAllowed = false;
      else if (!pseudoAllowed || (rules & rule) !== 0) rules |= FieldRule.INVALID;
      rules |= rule;
      listBytes += field.size;
      if (listBytes <= this.#maxListBytes) list.push(field.name, field.value);
      else if (listBytes > this.#maxListBytes * maxHeaderBlockFactor)
        throw new Http2Violation(Http2Error.ENHANCE_YOUR_CALM, "header list too large");
    }
    this.#rules = rules;
    this.#listBytes = listBytes;
    return listBytes <= this.#maxListBytes ? list : null;
  }

  /** Decodes one entry, identified by its leading bits (RFC 7541, section 6). Returns null for a table size update. */
  #next(isFirst: boolean): Field | null {
    const kind = this.#bytes[this.#at]!;
    if (kind >= 0x80) return this.#field(this.#integer(7));
    if (kind >= 0x40) {
      const field = this.#literal(6);
      this.#table.add(field);
      return field;
    }
    if (kind < 0x20) return this.#literal(4);
    const maxBytes = this.#integer(5);
    if (!isFirst || maxBytes > maxTableBytes)
      throw compressionError("invalid dynamic table size update");
    this.#table.resize(maxBytes);
    return null;
  }

  #field(index: number): Field {
    const known = staticFields.length;
    const field = index <= known ? staticFields[index - 1] : this.#table.get(index - known - 1);
    if (field === undefined) throw compressionError(`invalid table index ${index}`);
    return field;
  }

  #literal(prefixBits: number): Field {
    const index = this.#integer(prefixBits);
    const name = index === 0 ? this.#string() : this.#field(index).name;
    return createField(name, this.#string());
  }

  /** RFC 7541, section 5.1. */
  #integer(prefixBits: number): number {
    const maxPrefix = (1 << prefixBits) - 1;
    let value = this.#byte() & maxPrefix;
    if (value < maxPrefix) return value;
    for (let factor = 1; ; factor *= 128) {
      const byte = this.#byte();
      value += (byte & 0x7f) * factor;
      if (value > maxInteger || factor > maxInteger) throw compressionError("integer overflow");
      if (byte < 0x80) return value;
    }
  }

  /** RFC 7541, section 5.2. */
  #string(): string {
    const isHuffman = this.#bytes[this.#at]! >= 0x80;
    const length = this.#integer(7);
    const start = this.#at;
    const end = start + length;
    if (end > this.#end) throw compressionError("truncated string");
    this.#at = end;
    if (!isHuffman) return this.#bytes.toString("latin1", start, end);
    const text = decodeHuffman(this.#bytes, start, end);
    if (text === null) throw compressionError("invalid Huffman encoding");
    return text;
  }

  #byte(): number {
    if (this.#at >= this.#end) throw compressionError("truncated field");
    return this.#bytes[this.#at++]!;
  }
}

function compressionError(reason: string): Http2Violation {
  return new Http2Violation(Http2Error.COMPRESSION_ERROR, `malformed header block: ${reason}`);
}
