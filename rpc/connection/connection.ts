import type { Socket } from "node:net";
import { TLSSocket } from "node:tls";
import { Fifo } from "../../lib/fifo.js";
import { tick } from "../../lib/tick.js";
import { clearTimeout, performance, setImmediate, setTimeout } from "../../lib/timers.js";
import { ByteWriter } from "../byteWriter.js";
import { maxTransferMs, type RpcOptions } from "../options.js";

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
/** Large output that one connection writes before it yields to the event loop, however fast the peer reads. */
export const maxWriteBytesPerTick = 4 * 1024 * 1024;
const tcpKeepAliveMs = 15_000;

export interface ConnectionOwner {
  onData(chunk: Buffer): void;
  /** The peer has sent a FIN. */
  onEnd(): void;
  /** Called once when the socket closes. `error` is null for a clean close. */
  onClosed(error: Error | null): void;
  /** Backpressure signal: stop adding output while `full` is true. */
  onOutputFull(full: boolean): void;
  /** Estimated size of the output that in-flight calls will produce. */
  readonly expectedBytes?: number;
  /** Overrides `flushBytes`. */
  readonly flushBytes?: number;
}

/** The buffers of one write. */
type Slice = Uint8Array[];

/**
 * A socket with write coalescing: all output appended during a tick is sent in one write at its end. Large output is
 * split into several writes, so the peer can start reading early. Output that the kernel does not accept is buffered
 * here, with backpressure to the owner. The connection is reset if the peer stops reading for too long.
 *
 *     open() ─ writer ─► tick end, threshold ─► socket.write ─ fully accepted ─► writer is reused
 *                            ▲                      └─ kernel is full: busy ─┐
 *                            └───────────────── written ◄────────────────────┘
 */
export class Connection {
  readonly socket: Socket;
  readonly #owner: ConnectionOwner;
  /** Read on each use, because a server raises them when its client authenticates. */
  readonly #limits: Pick<RpcOptions, "maxOutputBytes" | "slowReaderTimeoutMs">;

  #writer: ByteWriter | null = null;
  #flushPlanned = false;
  /** Large output split into sequential writes, stored in reverse order. */
  #slices: Slice[] = [];
  #slicesBytes = 0;
  /** Estimated time at which all large output has reached the peer, assuming the slowest supported link. */
  #arrivesBy = 0;
  /** True while the kernel has accepted only part of the last write. */
  #busy = false;
  /** The buffer that the socket is still writing from; `#slices` are views of it. */
  #written: ByteWriter | null = null;
  #slowTimer: NodeJS.Timeout | null = null;
  #full = false;
  /** Called once buffered output falls to `#drainThresholdBytes`. */
  #onDrain: (() => void) | null = null;
  #drainThresholdBytes = 0;
  /** Callbacks of `whenFlushed`, with the output position that each waits for. */
  readonly #flushWaiters = new Fifo<{ readonly position: number; readonly callback: () => void }>();
  /** True while the remaining slices wait for the next event-loop iteration. */
  #isYielding = false;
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
    this.#limits = options;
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

  /** True if buffered output, plus `expectedBytes`, exceeds `maxOutputBytes`. */
  get outputFull(): boolean {
    return this.#full;
  }

  /** True if buffered output alone exceeds `maxOutputBytes`. */
  get outputOverLimit(): boolean {
    return this.#full && this.outputBytes > this.#limits.maxOutputBytes;
  }

  /** Bytes passed to the socket: an upper bound on what the peer has received. */
  get bytesWritten(): number {
    return this.#bytesWritten;
  }

  /** Offset of the next output byte since the start of the connection. */
  get position(): number {
    return this.#bytesWritten + this.#slicesBytes + (this.#writer?.length ?? 0);
  }

  /** Buffered bytes that the kernel has not accepted yet. */
  get outputBytes(): number {
    return this.socket.writableLength + this.#slicesBytes + (this.#writer?.length ?? 0);
  }

  /** True if output may still be in transit. On a slow link the kernel buffers megabytes. */
  get isSending(): boolean {
    return this.outputBytes > 0 || performance.now() < this.#arrivesBy;
  }

  /** Sets whether this connection keeps the process alive even with no buffered output. */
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

  /** Calls `onDrain` once buffered output falls to `bytes`. Replaces any previous callback. */
  whenDrained(bytes: number, onDrain: () => void): void {
    this.#drainThresholdBytes = bytes;
    this.#onDrain = onDrain;
  }

  /** Calls `callback` once the kernel has accepted all output so far, or the connection has closed. */
  whenFlushed(callback: () => void): void {
    if (this.#closed || this.outputBytes === 0) callback();
    else this.#flushWaiters.push({ position: this.position, callback });
  }

  #notifyFlushed(position: number): void {
    const waiters = this.#flushWaiters;
    while (waiters.length > 0 && waiters.first!.position <= position) waiters.shift()!.callback();
  }

  /**
   * Returns the output writer, which is valid only until the calling function returns. Set `alone` if no other output
   * is expected in this tick: the flush then runs right after the current callback and its microtasks.
   */
  open(alone = false): ByteWriter {
    if (!this.#flushPlanned) {
      this.#flushPlanned = true;
      if (alone) tick.flushSoon(this.#flush);
      else tick.flush(this.#flush);
    }
    if (this.#gatheredEnough) this.#writeGathered();
    const writer = (this.#writer ??= borrowWriter());
    // Apply backpressure now, not at the flush: much more output may follow in this tick.
    const waiting = this.#busy ? this.outputBytes : writer.length;
    if (!this.#full && waiting > this.#limits.maxOutputBytes) this.updateFull();
    return writer;
  }

  /** True if enough output is buffered to flush before the tick ends. */
  get #gatheredEnough(): boolean {
    if (this.#busy || this.#closed || this.#writer === null) return false;
    return this.#writer.length >= (this.#owner.flushBytes ?? flushBytes);
  }

  /** Writes `bytes` immediately, without coalescing. Calls `written` once the kernel has accepted them. */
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

  /** Flushes buffered output, then sends a FIN. */
  closeAfterOutput(): void {
    if (this.#closing || this.#closed) return;
    this.#closing = true;
    this.#flush();
    this.#endWhenEmpty();
  }

  /**
   * Closes with an RST, the only failure that v1 clients handle, and discards unsent output. `error` is passed to
   * `onClosed`. TLS sockets can't send an RST, but v1 clients don't use TLS.
   */
  reset(error: Error | null = null): void {
    if (this.#closed || this.socket.destroyed) return;
    this.#error ??= error;
    const { socket } = this;
    // A Unix socket has no remote address.
    const isPlainTcp = !(socket instanceof TLSSocket) && socket.remoteAddress !== undefined;
    // Resetting after a FIN fails, and Node would then never close the socket.
    if (isPlainTcp && !socket.writableEnded) socket.resetAndDestroy();
    else socket.destroy();
  }

  /** Closes immediately; `error` is passed to `onClosed`. */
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
    if (writer.hasBorrowed || writer.length > maxSocketWriteBytes) {
      this.#slices = splitIntoSlices(writer.parts());
      this.#slicesBytes = writer.length;
      this.#expectArrival(writer.length);
      this.#writeSlices(writer);
      return;
    }
    this.#bytesWritten += writer.length;
    this.socket.write(writer.view(), this.#onWritten);
    // If the socket buffered nothing, the kernel has copied the output and the writer can be reused. Otherwise, and
    // always with TLS, the socket references it until `#onWritten`.
    if (this.socket.writableLength === 0) returnWriter(writer);
    else this.#becomeBusy(writer);
  }

  /** Updates the arrival estimate, assuming the slowest supported link. */
  #expectArrival(bytes: number): void {
    const now = performance.now();
    const latest = now + maxTransferMs(maxKernelOutputBytes);
    this.#arrivesBy = Math.min(latest, Math.max(now, this.#arrivesBy) + maxTransferMs(bytes));
  }

  /** Writes one slice at a time, to distinguish a slow peer from a stalled one. */
  #writeSlices(writer: ByteWriter | null): void {
    const yieldAt = this.#bytesWritten + maxWriteBytesPerTick;
    for (let slice = this.#slices.pop(); slice !== undefined; slice = this.#slices.pop()) {
      this.#writeSlice(slice);
      if (this.socket.writableLength === 0) {
        if (this.#bytesWritten < yieldAt || this.#slices.length === 0) continue;
        this.#yield();
      }
      this.#becomeBusy(writer);
      return;
    }
    if (writer !== null) returnWriter(writer);
  }

  #yield(): void {
    this.#isYielding = true;
    setImmediate(() => {
      this.#isYielding = false;
      this.#onWritten();
    });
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
    // A destroyed socket reports success even for unwritten data. A failed socket's writer is not returned to the pool.
    if (error || this.socket.destroyed || this.#isYielding) return;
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

  /** Recomputes the backpressure state and notifies the owner of a change. */
  updateFull(): void {
    const waiting = this.outputBytes;
    // Count expected output only if the peer is not keeping up.
    const slow = this.socket.writableLength > 0;
    const bytes = slow ? waiting + (this.#owner.expectedBytes ?? 0) : waiting;
    // Hysteresis: stay full until half of the output has drained, to avoid flapping on every write.
    const full = this.#full
      ? bytes > this.#limits.maxOutputBytes / 2
      : bytes > this.#limits.maxOutputBytes;
    if (full !== this.#full) {
      this.#full = full;
      if (!this.#closed) this.#owner.onOutputFull(full);
    }
    if (this.#onDrain !== null && waiting <= this.#drainThresholdBytes) this.#notifyDrain();
    if (this.#flushWaiters.length > 0) this.#notifyFlushed(this.position - this.outputBytes);
  }

  #notifyDrain(): void {
    const onDrain = this.#onDrain;
    this.#onDrain = null;
    onDrain?.();
  }

  #watchSlowReader(watch: boolean): void {
    if (this.#slowTimer !== null) clearTimeout(this.#slowTimer);
    this.#slowTimer = null;
    if (!watch || this.#closed) return;
    this.#slowTimer = setTimeout(() => {
      this.reset(new Error(`peer stopped reading for ${this.#limits.slowReaderTimeoutMs} ms`));
    }, this.#limits.slowReaderTimeoutMs);
    this.#slowTimer.unref();
  }

  #onClose(): void {
    this.#closed = true;
    this.#watchSlowReader(false);
    this.#dropOutput();
    this.#notifyFlushed(Infinity);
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

/** Splits output into writes of at most `maxSocketWriteBytes`, returned in reverse order. */
function splitIntoSlices(parts: readonly Uint8Array[]): Slice[] {
  let slice: Slice = [];
  let freeBytes: number = maxSocketWriteBytes;
  const slices = [slice];
  for (const part of parts) {
    for (let at = 0; at < part.length;) {
      if (freeBytes === 0) {
        slices.push((slice = []));
        freeBytes = maxSocketWriteBytes;
      }
      const end = Math.min(part.length, at + freeBytes);
      slice.push(at === 0 && end === part.length ? part : part.subarray(at, end));
      freeBytes -= end - at;
      at = end;
    }
  }
  return slices.toReversed();
}

const pool: ByteWriter[] = [];
let poolBytes = 0;

/** Takes a writer from the pool, so that idle connections hold no buffer. */
function borrowWriter(): ByteWriter {
  const writer = pool.pop();
  if (writer === undefined) return new ByteWriter(outputBufferBytes, true);
  poolBytes -= writer.capacity;
  return writer;
}

/** Returns a writer to the pool. Its contents must no longer be referenced. */
function returnWriter(writer: ByteWriter): void {
  if (poolBytes + writer.capacity > maxOutputPoolBytes) return;
  poolBytes += writer.capacity;
  pool.push(writer.reset());
}
