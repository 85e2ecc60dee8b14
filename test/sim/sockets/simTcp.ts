import { EventEmitter } from "node:events";
import type { Prng } from "../../support/prng.js";
import type { VirtualClock } from "../../support/virtualClock.js";
import type { SimNetwork } from "../network.js";

/** A simulated process. Its code runs only inside `run`, which may delay or drop a task. */
export interface SimProcess {
  /** Network endpoint of the process's machine. */
  readonly endpoint: number;
  run(task: () => void): void;
}

/** Each direction between two machines is a link with its own rate. */
export interface LinkTuning {
  /** Bandwidth range; rates are drawn log-uniformly. */
  readonly minMbits: number;
  readonly maxMbits: number;
  /** The latency of a link, to which the delays of `NetworkTuning` are added. */
  readonly latencyMs: number;
  /** Combined send and receive buffer size for one direction of a connection. */
  readonly maxSocketBytes: number;
}

/** Maximum size of a `data` event, as in Node.js. */
const maxSegmentBytes = 64 * 1024;
/** Time slice for which one connection may use a link. */
const tickMs = 4;
/** Initial retransmission timeout; doubles with each attempt. */
const resendMs = 200;
const synResendMs = 1_000;
const bytesPerMbitMs = 125;
/** All simulated servers listen on this port. */
export const port = 1;

interface Listener {
  readonly process: SimProcess;
  readonly onConnection: (socket: SimSocket) => void;
}

/** A chunk of data, or "end" for a FIN. */
type Segment = Uint8Array | "end";

interface Write {
  readonly bytes: Uint8Array;
  /** Bytes accepted by the kernel. */
  taken: number;
  readonly written: (error?: Error | null) => void;
}

/**
 * Simulates TCP over a `SimNetwork`, with its partitions, delays and losses. A lost segment is retransmitted and causes
 * head-of-line blocking. Connections between two machines share the link round-robin.
 */
export class SimTcp {
  readonly clock: VirtualClock;
  readonly network: SimNetwork;
  readonly tuning: LinkTuning;
  readonly #prng: Prng;
  readonly #size: number;
  readonly #links: readonly Link[];
  readonly #listeners = new Map<number, Listener>();
  readonly #sockets = new Set<SimSocket>();
  /** Endpoints of powered-off machines. */
  readonly #poweredOff = new Set<number>();

  constructor(
    clock: VirtualClock,
    network: SimNetwork,
    prng: Prng,
    size: number,
    tuning: LinkTuning,
  ) {
    this.clock = clock;
    this.network = network;
    this.#prng = prng;
    this.#size = size;
    this.tuning = tuning;
    const [low, high] = [Math.log(tuning.minMbits), Math.log(tuning.maxMbits)];
    this.#links = Array.from(
      { length: size * size },
      () => new Link(clock, bytesPerMbitMs * Math.exp(prng.between(low, high))),
    );
  }

  link(from: number, to: number): Link {
    return this.#links[from * this.#size + to]!;
  }

  /**
   * Returns the throughput of the slowest connection among the first `machines`, in bytes per ms, as limited by the
   * link and the socket buffers.
   */
  getSlowestRate(machines: number): number {
    let slowest = this.tuning.maxSocketBytes / this.tuning.latencyMs;
    for (let from = 0; from < machines; from++)
      for (let to = 0; to < machines; to++)
        if (from !== to) slowest = Math.min(slowest, this.link(from, to).bytesPerMs);
    return slowest;
  }

  listen(process: SimProcess, onConnection: (socket: SimSocket) => void): void {
    this.#listeners.set(process.endpoint, { process, onConnection });
  }

  stopListening(endpoint: number): void {
    this.#listeners.delete(endpoint);
  }

  connect(process: SimProcess, to: number, resolveName = (done: () => void) => done()): SimSocket {
    const socket = new SimSocket(this, process, to);
    this.#sockets.add(socket);
    resolveName(() => this.#sendSyn(socket, synResendMs));
    return socket;
  }

  /**
   * Simulates a process exit. Normally the kernel resets the open connections. With `powerOff`, peers are not notified,
   * and packets are dropped until `powerOn`.
   */
  processExited(endpoint: number, powerOff: boolean): void {
    this.stopListening(endpoint);
    if (powerOff) this.#poweredOff.add(endpoint);
    for (const socket of this.#sockets) {
      if (socket.process.endpoint === endpoint) socket.vanish(!powerOff);
    }
  }

  powerOn(endpoint: number): void {
    this.#poweredOff.delete(endpoint);
  }

  /** Called when one side closes; its data may still be in flight. */
  closed(socket: SimSocket): void {
    if (socket.peer?.destroyed === false) return;
    this.#sockets.delete(socket);
    if (socket.peer !== null) this.#sockets.delete(socket.peer);
  }

  /** Whether data that is sent now will be lost. */
  isCut(from: number, to: number): boolean {
    return (
      this.network.isBlocked(from, to) || this.#poweredOff.has(from) || this.#poweredOff.has(to)
    );
  }

  latency(): number {
    return this.tuning.latencyMs + this.network.delay();
  }

  isLost(): boolean {
    return this.#prng.chance(this.network.tuning.lossChance);
  }

  #sendSyn(socket: SimSocket, resendAfterMs: number): void {
    const { endpoint: from } = socket.process;
    const { to } = socket;
    this.clock.after(this.latency(), () => {
      if (socket.destroyed) return;
      if (this.isCut(from, to) || this.isCut(to, from) || this.isLost()) {
        this.clock.after(resendAfterMs, () => this.#sendSyn(socket, 2 * resendAfterMs));
        return;
      }
      const listener = this.#listeners.get(to);
      if (listener === undefined) {
        this.clock.after(this.latency(), () => socket.rejected());
        return;
      }
      const accepted = new SimSocket(this, listener.process, from);
      this.#sockets.add(accepted);
      accepted.peer = socket;
      socket.peer = accepted;
      const latency = this.latency();
      accepted.arrivedAt = this.clock.now + latency;
      this.clock.after(latency, () => socket.connected());
      listener.process.run(() => listener.onConnection(accepted));
    });
  }
}

/** One direction between two machines, shared round-robin by their connections. */
class Link {
  bytesPerMs = 0;
  #segmentBytes = 0;
  readonly #clock: VirtualClock;
  readonly #senders: SimSocket[] = [];
  #freeAt = 0;
  #isPlanned = false;

  constructor(clock: VirtualClock, bytesPerMs: number) {
    this.#clock = clock;
    this.setRate(bytesPerMs);
  }

  setRate(bytesPerMs: number): void {
    this.bytesPerMs = bytesPerMs;
    this.#segmentBytes = Math.min(maxSegmentBytes, Math.ceil(tickMs * bytesPerMs));
  }

  /** Queues a socket that has data to send. Does nothing if it is already queued. */
  add(socket: SimSocket): void {
    this.#enqueue(socket);
    if (!this.#isPlanned) this.#serve();
  }

  #enqueue(socket: SimSocket): void {
    if (socket.isQueued) return;
    socket.isQueued = true;
    this.#senders.push(socket);
  }

  #serve(): void {
    const clock = this.#clock;
    const senders = this.#senders;
    while (senders.length > 0 && this.#freeAt <= clock.now) {
      const socket = senders.shift()!;
      socket.isQueued = false;
      const segment = socket.takeSegment(this.#segmentBytes);
      if (segment === undefined) continue;
      const transmissionMs = segment.length / this.bytesPerMs;
      this.#freeAt = clock.now + transmissionMs;
      socket.sendSegment(segment, transmissionMs);
      if (socket.hasToSend) this.#enqueue(socket);
    }
    if (senders.length > 0) this.#serveLater();
  }

  #serveLater(): void {
    const clock = this.#clock;
    this.#isPlanned = true;
    clock.after(this.#freeAt - clock.now, () => {
      this.#isPlanned = false;
      // Rounding may put the current time slightly before `#freeAt`.
      this.#freeAt = clock.now;
      this.#serve();
    });
  }
}

/** The part of Node's `Socket` that the RPC layer uses. */
export class SimSocket extends EventEmitter {
  destroyed = false;
  writableEnded = false;
  /** Bytes written but not yet accepted by the kernel. */
  writableLength = 0;
  /** The remote socket; null until connected. */
  peer: SimSocket | null = null;
  readonly process: SimProcess;
  readonly to: number;
  /** Whether the socket is queued on the link. */
  isQueued = false;
  /** Arrival time of the latest segment at the peer. Later segments arrive after it. */
  arrivedAt = 0;
  readonly #tcp: SimTcp;
  /** Writes not yet fully accepted by the kernel. */
  #writes: Write[] = [];
  /** Segments that the kernel has not sent yet. */
  #queue: Segment[] = [];
  /** Bytes in the socket buffers that the peer has not read yet. */
  #kernelBytes = 0;
  /** Segments in flight. */
  readonly #inFlight: Segment[] = [];
  /** A lost segment awaiting retransmission, and the segments after it. */
  #resending: Segment[] = [];
  /** Segments that have arrived but were not read yet. */
  #unread: Segment[] = [];
  /** Set when a lost segment will never be retransmitted, which blocks all later ones. */
  #hasGap = false;
  #isReading = true;
  #closesWhenWritten = false;

  constructor(tcp: SimTcp, process: SimProcess, to: number) {
    super();
    this.#tcp = tcp;
    this.process = process;
    this.to = to;
  }

  get remoteAddress(): string {
    return toHostName(this.to);
  }

  get remotePort(): number {
    return port;
  }

  // --- API used by the RPC layer

  write(bytes: Uint8Array, written: (error?: Error | null) => void = () => {}): boolean {
    if (this.destroyed || this.writableEnded) {
      process.nextTick(written, systemError("write", "EPIPE"));
      return false;
    }
    this.#writes.push({ bytes, taken: 0, written });
    this.writableLength += bytes.length;
    this.#fillKernel();
    return this.writableLength === 0;
  }

  pause(): this {
    this.#isReading = false;
    return this;
  }

  resume(): this {
    if (this.#isReading) return this;
    this.#isReading = true;
    process.nextTick(() => this.#read());
    return this;
  }

  isPaused(): boolean {
    return !this.#isReading;
  }

  /** Closes the connection after all written data was sent. */
  destroySoon(): void {
    this.writableEnded = true;
    if (this.#writes.length > 0) this.#closesWhenWritten = true;
    else this.destroy();
  }

  destroy(error?: Error): this {
    if (this.destroyed) return this;
    // Closing a socket with unread data sends an RST instead of a FIN.
    if (this.#unread.length > 0) this.#sendReset();
    else this.#enqueue("end");
    this.#closed(error);
    return this;
  }

  resetAndDestroy(): this {
    if (this.destroyed) return this;
    this.#sendReset();
    this.#closed();
    return this;
  }

  cork(): void {}
  uncork(): void {}
  setNoDelay(): this {
    return this;
  }
  setKeepAlive(): this {
    return this;
  }
  ref(): this {
    return this;
  }
  unref(): this {
    return this;
  }

  // --- callbacks from the network

  connected(): void {
    if (this.destroyed) return;
    this.process.run(() => {
      if (!this.destroyed) this.emit("connect");
    });
  }

  rejected(): void {
    this.process.run(() => this.destroy(systemError("connect", "ECONNREFUSED")));
  }

  get hasToSend(): boolean {
    return this.#queue.length > 0;
  }

  /** Takes the next segment to send, of at most `maxBytes`. */
  takeSegment(maxBytes: number): Segment | undefined {
    const first = this.#queue[0];
    if (first === undefined || first === "end" || first.length <= maxBytes)
      return this.#queue.shift();
    this.#queue[0] = first.subarray(maxBytes);
    return first.subarray(0, maxBytes);
  }

  sendSegment(segment: Segment, transmissionMs: number): void {
    const { clock } = this.#tcp;
    this.#inFlight.push(segment);
    this.arrivedAt = Math.max(this.arrivedAt, clock.now + transmissionMs + this.#tcp.latency());
    // Always deliver the oldest segment, so that rounding of arrival times cannot reorder them.
    clock.after(this.arrivedAt - clock.now, () => this.#segmentArrives(this.#inFlight.shift()!));
  }

  /** Called when the owning process exits. */
  vanish(notifiesPeer: boolean): void {
    if (notifiesPeer && !this.destroyed) this.#sendReset();
    this.destroyed = true;
    this.#dropUnsent();
    this.#tcp.closed(this);
  }

  #dropUnsent(): void {
    this.#hasGap ||= this.#resending.length > 0;
    this.#queue = [];
    this.#resending = [];
  }

  get #isCut(): boolean {
    return this.#tcp.isCut(this.process.endpoint, this.to);
  }

  #segmentArrives(segment: Segment): void {
    if (this.#hasGap) return;
    if (this.#resending.length > 0) {
      this.#resending.push(segment);
      return;
    }
    if (!this.#isCut && !this.#tcp.isLost()) {
      this.#deliver(segment);
      return;
    }
    this.#resending.push(segment);
    this.#resendAfter(resendMs);
  }

  #resendAfter(ms: number): void {
    this.#tcp.clock.after(ms, () => {
      if (this.#resending.length === 0) return;
      if (this.#isCut) {
        this.#resendAfter(2 * ms);
        return;
      }
      for (const segment of this.#resending.splice(0)) this.#deliver(segment);
    });
  }

  #deliver(segment: Segment): void {
    const { peer } = this;
    if (peer === null) return;
    if (!peer.destroyed) {
      peer.process.run(() => peer.#arrived(segment));
      return;
    }
    // The peer is closed, so its kernel responds with a reset.
    if (segment !== "end") this.#tcp.clock.after(this.#tcp.latency(), () => this.#reset());
  }

  #arrived(segment: Segment): void {
    if (this.destroyed) return;
    this.#unread.push(segment);
    this.#read();
  }

  #read(): void {
    while (this.#isReading && !this.destroyed) {
      const segment = this.#unread.shift();
      if (segment === undefined) return;
      if (segment === "end") {
        this.emit("end");
        continue;
      }
      if (this.peer !== null) this.peer.#wasRead(segment.length);
      this.emit("data", segment);
    }
  }

  /** Reopens the send window, after the link latency, once the peer has read `bytes`. */
  #wasRead(bytes: number): void {
    this.#kernelBytes -= bytes;
    if (this.#writes.length === 0) return;
    this.#tcp.clock.after(this.#tcp.latency(), () => this.process.run(() => this.#fillKernel()));
  }

  #fillKernel(): void {
    const { maxSocketBytes } = this.#tcp.tuning;
    while (!this.destroyed && this.#writes.length > 0 && this.#kernelBytes < maxSocketBytes) {
      const write = this.#writes[0]!;
      const end = Math.min(write.bytes.length, write.taken + maxSocketBytes - this.#kernelBytes);
      if (end > write.taken) this.#enqueue(Buffer.from(write.bytes.subarray(write.taken, end)));
      write.taken = end;
      if (end < write.bytes.length) return;
      this.#writes.shift();
      this.writableLength -= write.bytes.length;
      process.nextTick(write.written);
    }
    if (this.#closesWhenWritten && this.#writes.length === 0) this.destroy();
  }

  #enqueue(segment: Segment): void {
    if (this.peer === null) return;
    if (segment !== "end") this.#kernelBytes += segment.length;
    this.#queue.push(segment);
    this.#tcp.link(this.process.endpoint, this.to).add(this);
  }

  #sendReset(): void {
    this.#dropUnsent();
    const { peer } = this;
    if (peer === null) return;
    this.#tcp.clock.after(this.#tcp.latency(), () => {
      if (!this.#isCut) peer.#reset();
    });
  }

  #reset(): void {
    if (this.destroyed) return;
    this.process.run(() => {
      if (this.destroyed) return;
      this.#queue = [];
      this.#closed(systemError("read", "ECONNRESET"));
    });
  }

  #closed(error?: Error): void {
    this.destroyed = true;
    this.#unread = [];
    this.#writes = [];
    this.#tcp.closed(this);
    process.nextTick(() => {
      if (error !== undefined) this.emit("error", error);
      this.emit("close");
    });
  }
}

export function toHostName(endpoint: number): string {
  return `machine-${endpoint}`;
}

export function toEndpoint(address: string): number {
  return Number(address.slice("machine-".length));
}

function systemError(syscall: string, code: string): Error {
  return Object.assign(new Error(`${syscall} ${code}`), { code, syscall });
}
