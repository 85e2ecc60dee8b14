import { connect, type Socket } from "node:net";
import { etcdType, framed } from "./etcdClient.js";
import type { Caller } from "./target.js";

/** RFC 9113, section 6. */
const frame = { data: 0, headers: 1, reset: 3, settings: 4, ping: 6, goAway: 7, window: 8 };
const endStream = 1;
const ack = 1;
const endHeaders = 4;
const headBytes = 9;
const preface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/** What a server accepts on a new connection before it gives more. */
const firstWindowBytes = 65_535;
const ownWindowBytes = 2 ** 30;
const readBytesMax = 256 * 1024;

const putRequest = etcdType("PutRequest");
const rangeRequest = etcdType("RangeRequest");

interface Call {
  resolve(): void;
  reject(error: Error): void;
  hasReply: boolean;
}

/**
 * Puts and gets of etcd's API with the least HTTP/2 that is possible. With `node:http2` the client needs several times
 * the CPU time of the server, and so would be all that is measured. Replies are counted, not read.
 */
export class LeanEtcdClient implements Caller {
  readonly #socket: Socket;
  readonly #authority: string;
  readonly #putHeaders: Buffer;
  readonly #getHeaders: Buffer;
  readonly #calls = new Map<number, Call>();
  readonly #streams = new Map<number, (chunk: Buffer) => void>();
  /** Requests for which the server has no room yet. */
  readonly #waiting: Buffer[] = [];
  #output: Buffer[] = [];
  /** The beginning of a frame whose end has not arrived yet. */
  #input: Buffer = noContent;
  #nextStream = 1;
  #window = firstWindowBytes;

  constructor(host: string, port: number) {
    this.#authority = `${host}:${port}`;
    this.#putHeaders = headersOf(this.#authority, "/etcdserverpb.KV/Put");
    this.#getHeaders = headersOf(this.#authority, "/etcdserverpb.KV/Range");
    // With a new buffer for each read, the garbage collector would take much of the CPU.
    const callback = (bytes: number, buffer: Uint8Array): boolean => {
      this.#read(Buffer.from(buffer.buffer, buffer.byteOffset, bytes));
      return true;
    };
    const onread = { buffer: Buffer.allocUnsafeSlow(readBytesMax), callback };
    this.#socket = connect({ host, port, noDelay: true, onread });
    this.#socket.on("close", () => this.#fail(new Error("the connection is closed")));
    this.#socket.on("error", (error) => this.#fail(error));
    const window = Buffer.alloc(4);
    window.writeUInt32BE(ownWindowBytes);
    // SETTINGS_INITIAL_WINDOW_SIZE, and no table for compressed headers.
    const settings = Buffer.concat([Buffer.from([0, 1, 0, 0, 0, 0, 0, 4]), window]);
    this.#send(Buffer.from(preface));
    this.#send(frameOf(frame.settings, 0, 0, settings));
    this.#send(frameOf(frame.window, 0, 0, window));
  }

  put(key: string, value: Uint8Array): Promise<void> {
    const message = putRequest.encode({ key: Buffer.from(key), value }).finish();
    return this.#call(this.#putHeaders, message);
  }

  get(key: string): Promise<void> {
    return this.#call(this.#getHeaders, rangeRequest.encode({ key: Buffer.from(key) }).finish());
  }

  /**
   * Opens etcd's Watch, and returns the function that sends a request to it. @param onData gets the replies. The
   * chunk is valid only until it returns.
   */
  watch(onData: (chunk: Buffer) => void): (request: Uint8Array) => void {
    const stream = this.#nextStream;
    this.#nextStream += 2;
    this.#streams.set(stream, onData);
    const headers = headersOf(this.#authority, "/etcdserverpb.Watch/Watch");
    this.#send(frameOf(frame.headers, endHeaders, stream, headers));
    return (request) => {
      this.#waiting.push(frameOf(frame.data, 0, stream, framed(request)));
      this.#sendWaiting();
    };
  }

  async close(): Promise<void> {
    this.#socket.destroy();
  }

  #call(headers: Buffer, message: Uint8Array): Promise<void> {
    return new Promise((resolve, reject) => {
      const stream = this.#nextStream;
      this.#nextStream += 2;
      this.#calls.set(stream, { resolve, reject, hasReply: false });
      // Streams must begin in the order of their numbers, so the headers don't wait for the message.
      this.#send(frameOf(frame.headers, endHeaders, stream, headers));
      this.#waiting.push(frameOf(frame.data, endStream, stream, framed(message)));
      this.#sendWaiting();
    });
  }

  #sendWaiting(): void {
    for (let next = this.#waiting[0]; next !== undefined; next = this.#waiting[0]) {
      const bytes = next.length - headBytes;
      if (bytes > this.#window) return;
      this.#window -= bytes;
      this.#send(next);
      this.#waiting.shift();
    }
  }

  #send(bytes: Buffer): void {
    if (this.#output.length === 0)
      setImmediate(() => {
        this.#socket.write(Buffer.concat(this.#output));
        this.#output = [];
      });
    this.#output.push(bytes);
  }

  #read(chunk: Buffer): void {
    let at = 0;
    // Only the rest of a frame that has begun in an earlier chunk is copied.
    while (this.#input.length > 0 && at < chunk.length) {
      const end = at + frameBytes(this.#input, 0) - this.#input.length;
      this.#input = Buffer.concat([this.#input, chunk.subarray(at, end)]);
      at = Math.min(end, chunk.length);
      if (this.#input.length < frameBytes(this.#input, 0)) continue;
      this.#onFrame(this.#input);
      this.#input = noContent;
    }
    while (chunk.length - at >= headBytes) {
      const end = at + frameBytes(chunk, at);
      if (end > chunk.length) break;
      this.#onFrame(chunk.subarray(at, end));
      at = end;
    }
    if (at < chunk.length) this.#input = Buffer.from(chunk.subarray(at));
  }

  #onFrame(bytes: Buffer): void {
    const type = bytes[3]!;
    const flags = bytes[4]!;
    const stream = bytes.readUInt32BE(5);
    const content = bytes.subarray(headBytes);
    if (type === frame.settings && (flags & ack) === 0)
      this.#send(frameOf(type, ack, 0, noContent));
    else if (type === frame.ping && (flags & ack) === 0) this.#send(frameOf(type, ack, 0, content));
    else if (type === frame.goAway) this.#fail(new Error("the server has ended the connection"));
    else if (type === frame.window && stream === 0) {
      this.#window += content.readUInt32BE();
      this.#sendWaiting();
    } else if (type === frame.data) this.#streams.get(stream)?.(content);
    const call = this.#calls.get(stream);
    if (call === undefined) return;
    if (type === frame.data) call.hasReply = true;
    const hasEnded = type === frame.reset || (type === frame.headers && (flags & endStream) !== 0);
    if (!hasEnded) return;
    this.#calls.delete(stream);
    // An error has no message.
    if (call.hasReply) call.resolve();
    else call.reject(new Error("the call has failed"));
  }

  #fail(error: Error): void {
    for (const call of this.#calls.values()) call.reject(error);
    this.#calls.clear();
  }
}

/** @param address `host:port`. */
export function connectLeanly(address: string, connections: number): Promise<Caller[]> {
  const { hostname, port } = new URL(`http://${address}`);
  return Promise.all(
    Array.from({ length: connections }, async () => {
      const client = new LeanEtcdClient(hostname, Number(port));
      await client.put("warm", Buffer.from("up"));
      return client;
    }),
  );
}

const noContent = Buffer.alloc(0);

/** The size of a frame, or of its head while that is incomplete. */
function frameBytes(bytes: Buffer, at: number): number {
  return headBytes + (bytes.length - at < headBytes ? 0 : bytes.readUIntBE(at, 3));
}

function frameOf(type: number, flags: number, stream: number, content: Uint8Array): Buffer {
  const bytes = Buffer.allocUnsafe(headBytes + content.length);
  bytes.writeUIntBE(content.length, 0, 3);
  bytes[3] = type;
  bytes[4] = flags;
  bytes.writeUInt32BE(stream, 5);
  bytes.set(content, headBytes);
  return bytes;
}

/** RFC 7541: the numbers are places in the static table, and nothing is compressed. */
function headersOf(authority: string, path: string): Buffer {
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
