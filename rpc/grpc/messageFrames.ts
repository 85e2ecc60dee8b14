/** gRPC's frames: a byte that says whether the message is compressed, its length, the message. */
import { ByteWriter } from "../protobuf/byteWriter.js";
import { Gatherer } from "../frames/gatherer.js";
import { tooLarge } from "../frames/framing.js";
import type { Codec } from "../api/service.js";
import { RpcError, RpcStatus } from "../api/status.js";

/** Before each message. */
export const prefixBytes = 5;

export interface MessageFramesOwner {
  /** A message has arrived. `bytes` never changes again. */
  onMessage(bytes: Buffer, start: number, end: number): void;
  /** The data can't be read. */
  onBadFrame(error: RpcError): void;
}

/** Whether `bytes[start..end)` is exactly one message that can be accepted, as in most requests. */
export function isOneMessage(bytes: Buffer, start: number, end: number, maxBytes: number): boolean {
  const size = end - start - prefixBytes;
  return (
    size >= 0 && size <= maxBytes && bytes[start] === 0 && bytes.readUInt32BE(start + 1) === size
  );
}

/** Finds the messages in the data of one request. */
export class MessageFrames {
  readonly #owner: MessageFramesOwner;
  readonly #maxBytes: number;
  /** What has arrived of a message, with its prefix. */
  readonly #part = new Gatherer();
  /** The size of that message and its prefix; of the prefix alone until that is complete. */
  #expected = prefixBytes;
  #broken = false;

  constructor(owner: MessageFramesOwner, maxBytes: number) {
    this.#owner = owner;
    this.#maxBytes = maxBytes;
  }

  /** Bytes of a message that is incomplete. */
  get incompleteBytes(): number {
    return this.#part.length;
  }

  push(bytes: Buffer, from: number, end: number): void {
    let start = from;
    while (start < end && !this.#broken) {
      if (this.#part.length === 0 && end - start >= prefixBytes) {
        const size = this.#sizeAt(bytes, start);
        if (size < 0) return;
        if (end - start >= size) {
          this.#owner.onMessage(bytes, start + prefixBytes, start + size);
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
    this.#owner.onMessage(message, prefixBytes, message.length);
  }

  /** The size of the message with its prefix, or -1 if it can't be accepted. */
  #sizeAt(bytes: Buffer, start: number): number {
    const size = bytes.readUInt32BE(start + 1);
    if (bytes[start] !== 0) return this.#break(compressed());
    if (size > this.#maxBytes) return this.#break(tooLarge("request", size, this.#maxBytes));
    return prefixBytes + size;
  }

  #break(error: RpcError): number {
    this.#broken = true;
    this.#owner.onBadFrame(error);
    return -1;
  }
}

function compressed(): RpcError {
  const text = "the request is compressed, and this server accepts only grpc-encoding: identity";
  return new RpcError(RpcStatus.UNIMPLEMENTED, text);
}

/** Larger buffers are not kept for the next message. */
const maxKeptBytes = 256 * 1024;

/** Used by all connections, because each message is sent before the next one is encoded. */
let writer = new ByteWriter(1024, true);

/**
 * Encodes a message with its prefix. The result is valid until the next call.
 * @throws RpcError for a message that can't be encoded or is over the limit.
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
