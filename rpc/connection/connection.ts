import type { Socket } from "node:net";
import { TLSSocket } from "node:tls";
import { maxTransferMs, type RpcOptions } from "../options.js";
import { ByteWriter } from "../protobuf/byteWriter.js";
import { turn } from "../../lib/tick.js";

/** Output is flushed before the end of the tick once it reaches this size. */
export const flushBytes = 16 * 1024;
/** Maximum size of one write to a v2 socket. A slow peer must drain each write within the timeout. */
export const maxSocketWriteBytes = 1024 * 1024;
/** Initial output buffer size. Small, because one tick may write to thousands of connections. */
const outputBufferBytes = 1024;
/** Total size of the output buffers pooled across all connections. */
const maxOutputPoolBytes = 8 * 1024 * 1024;
/** Maximum size of a socket's send buffer with Linux defaults. */
const maxKernelOutputBytes = 4 * 1024 * 1024;
const tcpKeepAliveMs = 15_000;

export interface ConnectionOwner {
  onData(chunk: Buffer): void;
  /** The peer has sent a FIN. */
  onEnd(): void;
  /** The socket is closed; called once. `error` is null when it was closed in an orderly way. */
  onClosed(error: Error | null): void;
  /** True: too much output waits, so add no more. False: go on. */
  onOutputFull(full: boolean): void;
  /** An estimate of the output that the running calls will add. */
  readonly expectedBytes?: number;
}

/** The parts of one write. */
type Slice = Uint8Array[];

/**
 * A socket that gathers its output: everything appended during a turn of the event loop goes out in
 * one write at the end of the turn. Large output goes out in several writes, so that the peer can
 * begin to read. Output that the kernel does not take waits here, and the owner is told when
 * it is too much. The connection is reset when the peer reads nothing for too long.
 *
 *     open() ─ writer ─► end of turn, or much ─► socket.write ─ taken at once ─► writer is reused
 *                            ▲                      └─ kernel is full: busy ─┐
 *                            └───────────────── written ◄────────────────────┘
 */
export class Connection {
  readonly socket: Socket;
  readonly #owner: ConnectionOwner;
  readonly #maxOutputBytes: number;
  readonly #slowReaderTimeoutMs: number;

  #writer: ByteWriter | null = null;
  #flushPlanned = false;
  /** Large output, cut into writes that wait for each other; the last one comes first. */
  #slices: Slice[] = [];
  #slicesBytes = 0;
  /** When the large output so far will have reached the peer, even over the slowest link. */
  #arrivesBy = 0;
  /** The kernel has not taken all of the last write. */
  #busy = false;
  /** The memory that the socket still reads from, and of which `#slices` are parts. */
  #written: ByteWriter | null = null;
  #slowTimer: NodeJS.Timeout | null = null;
  #full = false;
  /** To be called once no more than `#roomBytes` of output wait. */
  #onDrain: (() => void) | null = null;
  #roomBytes = 0;
  /** See `needed`. */
  #needed = true;
  #referenced = true;
  #closing = false;
  #closed = false;
  #error: Error | null = null;
  #bytesWritten = 0;

  constructor(
    socket: Socket,
    owner: ConnectionOwner,
    options: Pick<RpcOptions, "maxOutputBytes" | "slowReaderTimeoutMs">,
  ) {
    this.socket = socket;
    this.#owner = owner;
    this.#maxOutputBytes = options.maxOutputBytes;
    this.#slowReaderTimeoutMs = options.slowReaderTimeoutMs;
    socket.setNoDelay(true);
    socket.setKeepAlive(true, tcpKeepAliveMs);
    socket.on("data", (chunk: Buffer) => owner.onData(chunk));
    socket.on("end", () => owner.onEnd());
    socket.on("error", (error) => {
      this.#error ??= error;
    });
    socket.on("close", () => this.#onClose());
  }

  get closed(): boolean {
    return this.#closed;
  }

  /** More output waits than `maxOutputBytes`, or will soon, counting `expectedBytes`. */
  get outputFull(): boolean {
    return this.#full;
  }

  /** More output waits than `maxOutputBytes`, without counting `expectedBytes`. */
  get outputOverLimit(): boolean {
    return this.#full && this.outputBytes > this.#maxOutputBytes;
  }

  /** Bytes that were given to the socket. The peer can't have received more. */
  get bytesWritten(): number {
    return this.#bytesWritten;
  }

  /** Position of the next byte of output, counted from the first one of the connection. */
  get position(): number {
    return this.#bytesWritten + this.#slicesBytes + (this.#writer?.length ?? 0);
  }

  /**
   * Copies the memory that was lent to the output between two positions, before it changes. Returns
   * false when the socket is still reading a part of it, so that it is too late for a copy.
   */
  copyLent(start: number, end: number): boolean {
    const taken = this.#bytesWritten - this.socket.writableLength;
    if (end <= taken) return true;
    if (start < this.#bytesWritten) return false;
    let position = this.#bytesWritten;
    for (const slice of this.#slices.toReversed()) {
      for (const [index, part] of slice.entries()) {
        if (position >= start && position < end) slice[index] = new Uint8Array(part);
        position += part.length;
      }
    }
    this.#writer?.copyLent(start - position, end - position);
    return true;
  }

  /** Bytes that the kernel has not taken yet. */
  get outputBytes(): number {
    return this.socket.writableLength + this.#slicesBytes + (this.#writer?.length ?? 0);
  }

  /** Whether output may still be on its way: for a slow link the kernel holds megabytes. */
  get isSending(): boolean {
    return this.outputBytes > 0 || performance.now() < this.#arrivesBy;
  }

  /** Whether this connection keeps the process alive, also while no output waits. */
  set needed(needed: boolean) {
    this.#needed = needed;
    this.#updateReference();
  }

  #updateReference(): void {
    const referenced = this.#needed || this.#busy;
    if (referenced === this.#referenced) return;
    this.#referenced = referenced;
    if (referenced) this.socket.ref();
    else this.socket.unref();
  }

  /** Calls `onDrain` once no more than `bytes` of output wait. A second call replaces the first. */
  whenDrained(bytes: number, onDrain: () => void): void {
    this.#roomBytes = bytes;
    this.#onDrain = onDrain;
  }

  /**
   * Returns the writer to append output to; it is valid only until the current function returns.
   * `alone`: no other output is expected in this turn, so the flush waits only for the current
   * callback and its promises, not for the end of the turn.
   */
  open(alone = false): ByteWriter {
    if (!this.#flushPlanned) {
      this.#flushPlanned = true;
      if (alone) turn.flushSoon(this.#flush);
      else turn.flush(this.#flush);
    }
    if (this.#gatheredEnough) this.#writeGathered();
    const writer = (this.#writer ??= borrowWriter());
    // Don't leave this to the flush: much more output may follow in this turn.
    const waiting = this.#busy ? this.outputBytes : writer.length;
    if (!this.#full && waiting > this.#maxOutputBytes) this.updateFull();
    return writer;
  }

  /** Whether to write before the turn ends, so that the peer can begin with the first part. */
  get #gatheredEnough(): boolean {
    if (this.#busy || this.#closed || this.#writer === null) return false;
    return this.#writer.length >= flushBytes;
  }

  /** Writes `bytes` at once, in a write of their own; calls `written` when the kernel has them. */
  writeAlone(bytes: Uint8Array, written: () => void): void {
    this.#bytesWritten += bytes.length;
    this.socket.write(bytes, () => {
      if (this.socket.destroyed) return;
      this.#watchSlowReader(false);
      written();
      this.updateFull();
    });
    if (this.socket.writableLength === 0) return;
    this.#watchSlowReader(true);
    this.updateFull();
  }

  /** Sends the output that waits, then a FIN. */
  closeAfterOutput(): void {
    if (this.#closing || this.#closed) return;
    this.#closing = true;
    this.#flush();
    this.#endWhenEmpty();
  }

  /**
   * Closes with an RST, the only failure that revision-1 clients handle. Unsent output is lost.
   * `error` is passed to `onClosed`. TLS sockets can't send an RST; revision-1 clients use none.
   */
  reset(error: Error | null = null): void {
    if (this.#closed || this.socket.destroyed) return;
    this.#error ??= error;
    // After a FIN the system refuses the reset, and Node would then never close the socket.
    if (this.socket.writableEnded || this.socket instanceof TLSSocket) this.socket.destroy();
    else this.socket.resetAndDestroy();
  }

  /** Closes at once; `error` is passed to `onClosed`. */
  destroy(error: Error | null): void {
    this.#error ??= error;
    this.socket.destroy();
  }

  readonly #flush = (): void => {
    this.#flushPlanned = false;
    if (this.#closed) this.#dropOutput();
    else if (!this.#busy) this.#writeGathered();
    this.updateFull();
  };

  #writeGathered(): void {
    const writer = this.#writer;
    if (writer === null || writer.length === 0) return;
    this.#writer = null;
    if (writer.hasLent || writer.length > maxSocketWriteBytes) {
      this.#slices = slicesOf(writer.parts());
      this.#slicesBytes = writer.length;
      this.#expectArrival(writer.length);
      this.#writeSlices(writer);
      return;
    }
    this.#bytesWritten += writer.length;
    this.socket.write(writer.view(), this.#onWritten);
    // When nothing waits in the socket, the kernel has copied the output and the memory is free.
    // Otherwise, and always with TLS, the socket needs the memory until `#onWritten`.
    if (this.socket.writableLength === 0) returnWriter(writer);
    else this.#becomeBusy(writer);
  }

  /** Assumes that all large output goes over the slowest supported link. */
  #expectArrival(bytes: number): void {
    const now = performance.now();
    const latest = now + maxTransferMs(maxKernelOutputBytes);
    this.#arrivesBy = Math.min(latest, Math.max(now, this.#arrivesBy) + maxTransferMs(bytes));
  }

  /** Waits for the kernel after each write, to tell a slow peer from one that reads nothing. */
  #writeSlices(writer: ByteWriter | null): void {
    for (let slice = this.#slices.pop(); slice !== undefined; slice = this.#slices.pop()) {
      this.#writeSlice(slice);
      if (this.socket.writableLength === 0) continue;
      this.#becomeBusy(writer);
      return;
    }
    if (writer !== null) returnWriter(writer);
  }

  /** Writes all parts in one system call. */
  #writeSlice(slice: Slice): void {
    if (slice.length > 1) this.socket.cork();
    for (const part of slice) {
      this.#slicesBytes -= part.length;
      this.#bytesWritten += part.length;
      this.socket.write(part, this.#onWritten);
    }
    if (slice.length > 1) this.socket.uncork();
  }

  #becomeBusy(written: ByteWriter | null): void {
    this.#busy = true;
    this.#written = written;
    this.#updateReference();
    this.#watchSlowReader(true);
  }

  readonly #onWritten = (error?: Error | null): void => {
    // A destroyed socket reports success also for what it has not written. The memory of a socket
    // that has failed is left to the garbage collector.
    if (error || this.socket.destroyed) return;
    if (!this.#busy || this.socket.writableLength > 0 || this.#closed) return;
    this.#busy = false;
    const written = this.#written;
    this.#written = null;
    this.#watchSlowReader(false);
    this.#writeSlices(written);
    if (!this.#busy) this.#writeGathered();
    this.#updateReference();
    this.updateFull();
    if (this.#closing) this.#endWhenEmpty();
  };

  #endWhenEmpty(): void {
    if (!this.#busy && !this.#closed) this.socket.destroySoon();
  }

  /** Tells the owner if there is now too much output, or no longer. */
  updateFull(): void {
    const waiting = this.outputBytes;
    // Expected output counts only for a peer that reads more slowly than output is made.
    const slow = this.socket.writableLength > 0;
    const bytes = slow ? waiting + (this.#owner.expectedBytes ?? 0) : waiting;
    // Full until half of the output is gone, so that the owner does not stop and go at every write.
    const full = this.#full ? bytes > this.#maxOutputBytes / 2 : bytes > this.#maxOutputBytes;
    if (full !== this.#full) {
      this.#full = full;
      if (!this.#closed) this.#owner.onOutputFull(full);
    }
    if (this.#onDrain !== null && waiting <= this.#roomBytes) this.#tellRoom();
  }

  #tellRoom(): void {
    const onDrain = this.#onDrain;
    this.#onDrain = null;
    onDrain?.();
  }

  #watchSlowReader(watch: boolean): void {
    if (this.#slowTimer !== null) clearTimeout(this.#slowTimer);
    this.#slowTimer = null;
    if (!watch || this.#closed) return;
    this.#slowTimer = setTimeout(() => {
      this.reset(new Error(`the peer has read nothing for ${this.#slowReaderTimeoutMs} ms`));
    }, this.#slowReaderTimeoutMs);
    this.#slowTimer.unref();
  }

  #onClose(): void {
    this.#closed = true;
    this.#watchSlowReader(false);
    this.#dropOutput();
    this.#owner.onClosed(this.#error);
  }

  #dropOutput(): void {
    this.#written = null;
    if (this.#writer !== null) returnWriter(this.#writer);
    this.#writer = null;
    this.#slices = [];
    this.#slicesBytes = 0;
  }
}

/** Cuts output into writes of at most `maxSocketWriteBytes`; the last one comes first. */
function slicesOf(parts: readonly Uint8Array[]): Slice[] {
  let slice: Slice = [];
  let room: number = maxSocketWriteBytes;
  const slices = [slice];
  for (const part of parts) {
    for (let at = 0; at < part.length;) {
      if (room === 0) {
        slices.push((slice = []));
        room = maxSocketWriteBytes;
      }
      const end = Math.min(part.length, at + room);
      slice.push(at === 0 && end === part.length ? part : part.subarray(at, end));
      room -= end - at;
      at = end;
    }
  }
  return slices.toReversed();
}

const pool: ByteWriter[] = [];
let poolBytes = 0;

/** Takes a writer from the pool, so that only connections with output hold a buffer. */
function borrowWriter(): ByteWriter {
  const writer = pool.pop();
  if (writer === undefined) return new ByteWriter(outputBufferBytes, true);
  poolBytes -= writer.capacity;
  return writer;
}

/** Gives back a writer whose bytes nobody reads any more. */
function returnWriter(writer: ByteWriter): void {
  if (poolBytes + writer.capacity > maxOutputPoolBytes) return;
  poolBytes += writer.capacity;
  pool.push(writer.reset());
}
