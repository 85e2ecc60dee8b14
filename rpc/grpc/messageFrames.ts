/** gRPC message framing: a compressed flag (1 byte), the length (4 bytes), then the message. */

import { ByteWriter } from "../byteWriter.js";
import { tooLarge } from "../frames/framing.js";
import { Gatherer } from "../frames/gatherer.js";
import type { Codec } from "../service.js";
import { RpcError, RpcStatus } from "../status.js";

/** Size of the flag and length that precede each message. */
export const prefixBytes = 5;

/** Returns a copy of an encoded message, with its prefix. */
export function addPrefix(message: Uint8Array, isCompressed: boolean): Buffer {
  const prefix = Buffer.alloc(prefixBytes, Number(isCompressed));
  prefix.writeUInt32BE(message.length, 1);
  return Buffer.concat([prefix, message]);
}

export interface MessageFramesOwner {
  /** Called for each complete message. `bytes` is immutable. */
  onMessage(bytes: Buffer, start: number, end: number, compressed: boolean): void;
  /** Returns the error that prevents receiving a message of this size, or null. */
  checkSize(bytes: number): RpcError | null;
  /** Called for a malformed or unacceptable frame. */
  onBadFrame(error: RpcError): void;
}

/** Returns true if `bytes[start..end)` is exactly one uncompressed message, the common case. */
export function isOneMessage(bytes: Buffer, start: number, end: number): boolean {
  const size = end - start - prefixBytes;
  return size >= 0 && bytes[start] === 0 && bytes.readUInt32BE(start + 1) === size;
}

/** Splits the body of one request into messages. */
export class MessageFrames {
  readonly #owner: MessageFramesOwner;
  /** The partially received message, including its prefix. */
  readonly #part = new Gatherer();
  /** Expected size of `#part`; only the prefix size until the prefix is complete. */
  #expected = prefixBytes;
  #broken = false;

  constructor(owner: MessageFramesOwner) {
    this.#owner = owner;
  }

  /** Bytes received of the current incomplete message. */
  get incompleteBytes(): number {
    return this.#part.length;
  }

  /** Size of the current incomplete message, including its prefix; only the prefix size until that is complete. */
  get expectedBytes(): number {
    return this.#expected;
  }

  push(bytes: Buffer, from: number, end: number): void {
    let start = from;
    while (start < end && !this.#broken) {
      if (this.#part.length === 0 && end - start >= prefixBytes) {
        const size = this.#sizeAt(bytes, start);
        if (size < 0) return;
        if (end - start >= size) {
          this.#owner.onMessage(bytes, start + prefixBytes, start + size, bytes[start] === 1);
          start += size;
          continue;
        }
        this.#expected = size;
      }
      const taken = Math.min(end - start, this.#expected - this.#part.length);
      this.#part.append(bytes, start, start + taken, this.#expected);
      start += taken;
      if (this.#part.length === this.#expected) this.#onPart();
    }
  }

  #onPart(): void {
    if (this.#expected === prefixBytes) {
      const size = this.#sizeAt(this.#part.view(), 0);
      if (size < 0) return;
      this.#expected = size;
      if (size > prefixBytes) return;
    }
    const message = this.#part.take();
    this.#expected = prefixBytes;
    this.#owner.onMessage(message, prefixBytes, message.length, message[0] === 1);
  }

  /** Returns the message size including the prefix, or -1 if the message is rejected. */
  #sizeAt(bytes: Buffer, start: number): number {
    const size = bytes.readUInt32BE(start + 1);
    if (bytes[start]! > 1)
      return this.#break(
        new RpcError(
          RpcStatus.INTERNAL,
          `invalid message flags ${bytes[start]}: precede each message with a zero byte and its 32-bit length`,
        ),
      );
    const error = this.#owner.checkSize(size);
    return error === null ? prefixBytes + size : this.#break(error);
  }

  #break(error: RpcError): number {
    this.#broken = true;
    this.#owner.onBadFrame(error);
    return -1;
  }
}

/** Buffers larger than this are not reused. */
const maxKeptBytes = 256 * 1024;

/** Shared by all connections, because each message is sent before the next is encoded. */
let writer = new ByteWriter(1024, true);

/**
 * Encodes a reply with its prefix. The result is valid until the next call.
 * @throws RpcError if the message can't be encoded or exceeds the limit.
 */
export function encodeMessage(
  codec: Codec<unknown>,
  message: unknown,
  maxBytes: number,
): ByteWriter {
  if (writer.capacity > maxKeptBytes) writer = new ByteWriter(1024, true);
  writer.reset().skip(prefixBytes);
  codec.encode(message, writer);
  const end = writer.length;
  const size = end - prefixBytes;
  if (size > maxBytes) throw tooLarge("reply", size, maxBytes);
  writer
    .seek(0)
    .byte(0)
    .byte(size >>> 24)
    .byte(size >>> 16)
    .byte(size >>> 8)
    .byte(size);
  return writer.seek(end);
}

/** Drops the references of an encoded message to borrowed values, which may be large. */
export function releaseMessage(body: ByteWriter): void {
  if (body.hasBorrowed) body.reset();
}
