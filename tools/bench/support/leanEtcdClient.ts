import { connect, type Socket } from "node:net";
import { emptyBuffer } from "../../../lib/bytes.js";
import { varintBytes } from "../../../lib/varint.js";
import { ByteWriter } from "../../../rpc/byteWriter.js";
import { prefixBytes } from "../../../rpc/grpc/messageFrames.js";
import { tag } from "../../../rpc/handCodec.js";
import {
  Flag,
  frameHeader,
  frameHeaderBytes,
  FrameType,
  Setting,
  defaultWindowBytes,
  writeHeaders,
  writePing,
  writeSettings,
  writeSettingsAck,
  writeWindowUpdate,
} from "../../../rpc/http2/frames.js";
import type { KvClient } from "./load.js";

const preface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const headerTableSize = 1;
const ownWindowBytes = 2 ** 30;
const maxReadBytes = 256 * 1024;

interface Call {
  resolve(): void;
  reject(error: Error): void;
  hasReply: boolean;
}

/**
 * A minimal HTTP/2 client for etcd puts and gets. `node:http2` uses several times the server's CPU time and would
 * dominate the measurement. Replies are counted but not decoded. Keys must be ASCII.
 */
export class LeanEtcdClient implements KvClient {
  readonly #socket: Socket;
  readonly #putHeaders: Buffer;
  readonly #getHeaders: Buffer;
  readonly #calls = new Map<number, Call>();
  /** DATA frames blocked by flow control. */
  readonly #waiting: ByteWriter[] = [];
  readonly #output = new ByteWriter();
  /** Buffered bytes of an incomplete frame. */
  #input: Buffer = emptyBuffer;
  #lastStream = -1;
  #window = defaultWindowBytes;

  constructor(host: string, port: number) {
    this.#putHeaders = encodeHeaders(`${host}:${port}`, "/etcdserverpb.KV/Put");
    this.#getHeaders = encodeHeaders(`${host}:${port}`, "/etcdserverpb.KV/Range");
    // Reuse the read buffer: allocating one per read makes GC a large share of CPU time.
    const callback = (bytes: number, buffer: Uint8Array): boolean => {
      this.#read(Buffer.from(buffer.buffer, buffer.byteOffset, bytes));
      return true;
    };
    const onread = { buffer: Buffer.allocUnsafeSlow(maxReadBytes), callback };
    this.#socket = connect({ host, port, noDelay: true, onread });
    this.#socket.on("close", () => this.#fail(new Error("connection closed")));
    this.#socket.on("error", (error) => this.#fail(error));
    const writer = this.#open().raw(Buffer.from(preface));
    writeSettings(writer, [
      [headerTableSize, 0],
      [Setting.INITIAL_WINDOW_SIZE, ownWindowBytes],
    ]);
    writeWindowUpdate(writer, 0, ownWindowBytes);
  }

  put(key: string, value: Uint8Array): Promise<void> {
    const stream = this.#begin(this.#putHeaders);
    const size = fieldBytes(key.length) + fieldBytes(value.length);
    const writer = this.#message(stream, size);
    writeKey(writer, key).byte(tag.bytes2).bytes(value);
    return this.#replyTo(stream);
  }

  get(key: string): Promise<void> {
    const stream = this.#begin(this.#getHeaders);
    writeKey(this.#message(stream, fieldBytes(key.length)), key);
    return this.#replyTo(stream);
  }

  async close(): Promise<void> {
    this.#socket.destroy();
  }

  /** Streams must be opened in ID order, so headers are never queued behind flow control. */
  #begin(headers: Buffer): number {
    this.#lastStream += 2;
    writeHeaders(this.#open(), this.#lastStream, headers, false);
    return this.#lastStream;
  }

  /** Starts a DATA frame with one message of `size` bytes, and returns the writer for it. */
  #message(stream: number, size: number): ByteWriter {
    const bytes = prefixBytes + size;
    const hasCapacity = this.#waiting.length === 0 && bytes <= this.#window;
    const writer = hasCapacity ? this.#open() : new ByteWriter(frameHeaderBytes + bytes);
    if (hasCapacity) this.#window -= bytes;
    else this.#waiting.push(writer);
    frameHeader(writer, FrameType.DATA, Flag.END_STREAM, stream, bytes).byte(0);
    for (let shift = 24; shift >= 0; shift -= 8) writer.byte(size >>> shift);
    return writer;
  }

  #replyTo(stream: number): Promise<void> {
    return new Promise((resolve, reject) => {
      this.#calls.set(stream, { resolve, reject, hasReply: false });
    });
  }

  #sendWaiting(): void {
    for (let next = this.#waiting[0]; next !== undefined; next = this.#waiting[0]) {
      const bytes = next.length - frameHeaderBytes;
      if (bytes > this.#window) return;
      this.#window -= bytes;
      this.#open().append(next);
      this.#waiting.shift();
    }
  }

  /** Returns the output buffer, which is flushed at the end of this tick. */
  #open(): ByteWriter {
    if (this.#output.length === 0)
      setImmediate(() => {
        this.#socket.write(this.#output.finish());
        this.#output.reset();
      });
    return this.#output;
  }

  #read(chunk: Buffer): void {
    let at = 0;
    // Copy only the remainder of a frame that started in an earlier chunk.
    while (this.#input.length > 0 && at < chunk.length) {
      const end = at + frameBytes(this.#input, 0) - this.#input.length;
      this.#input = Buffer.concat([this.#input, chunk.subarray(at, end)]);
      at = Math.min(end, chunk.length);
      if (this.#input.length < frameBytes(this.#input, 0)) continue;
      this.#onFrame(this.#input, 0, this.#input.length);
      this.#input = emptyBuffer;
    }
    while (chunk.length - at >= frameHeaderBytes) {
      const end = at + frameBytes(chunk, at);
      if (end > chunk.length) break;
      this.#onFrame(chunk, at, end);
      at = end;
    }
    if (at < chunk.length) this.#input = Buffer.from(chunk.subarray(at));
  }

  #onFrame(bytes: Buffer, at: number, end: number): void {
    const type = bytes[at + 3]!;
    const flags = bytes[at + 4]!;
    const stream = bytes.readUInt32BE(at + 5);
    const start = at + frameHeaderBytes;
    if (stream === 0) return this.#onControl(type, flags, bytes.subarray(start, end));
    const hasEnded =
      type === FrameType.RST_STREAM ||
      (type === FrameType.HEADERS && (flags & Flag.END_STREAM) !== 0);
    if (!hasEnded && type !== FrameType.DATA) return;
    const call = this.#calls.get(stream);
    if (call === undefined) return;
    if (hasEnded) {
      this.#calls.delete(stream);
      // An error response carries no message.
      if (call.hasReply) call.resolve();
      else call.reject(new Error("call failed"));
    } else call.hasReply = true;
  }

  #onControl(type: number, flags: number, content: Buffer): void {
    if ((flags & Flag.ACK) !== 0) return;
    if (type === FrameType.SETTINGS) writeSettingsAck(this.#open());
    else if (type === FrameType.PING) writePing(this.#open(), Flag.ACK, content);
    else if (type === FrameType.GOAWAY) this.#fail(new Error("connection closed by server"));
    else if (type === FrameType.WINDOW_UPDATE) {
      this.#window += content.readUInt32BE();
      this.#sendWaiting();
    }
  }

  #fail(error: Error): void {
    for (const call of this.#calls.values()) call.reject(error);
    this.#calls.clear();
  }
}

/** Returns the size of a frame, or of the frame header while that is incomplete. */
function frameBytes(bytes: Buffer, at: number): number {
  return frameHeaderBytes + (bytes.length - at < frameHeaderBytes ? 0 : bytes.readUIntBE(at, 3));
}

/** Returns the encoded size of a field, including its tag and length. */
function fieldBytes(length: number): number {
  return 1 + varintBytes(length) + length;
}

/** Writes the key, which is field 1 in both `PutRequest` and `RangeRequest`. */
function writeKey(writer: ByteWriter, key: string): ByteWriter {
  writer.byte(tag.bytes1).uint32(key.length);
  for (let at = 0; at < key.length; at++) writer.byte(key.charCodeAt(at));
  return writer;
}

/** Encodes headers with HPACK (RFC 7541), without compression. The numbers are static table indexes. */
function encodeHeaders(authority: string, path: string): Buffer {
  return Buffer.concat([
    Buffer.from([0x83, 0x86, 0x04]),
    text(path),
    Buffer.from([0x01]),
    text(authority),
    Buffer.from([0x0f, 0x10]),
    text("application/grpc"),
    Buffer.from([0x00]),
    text("te"),
    text("trailers"),
  ]);
}

function text(value: string): Buffer {
  return Buffer.from(`${String.fromCharCode(value.length)}${value}`);
}
