import { EventEmitter } from "node:events";
import type { SimNetwork } from "../network.js";
import type { Prng } from "../../support/prng.js";
import type { VirtualClock } from "../../support/virtualClock.js";

/** A simulated process. Its code runs only inside `run`, which may delay or drop a task. */
export interface SimProcess {
  /** The place of its machine in the network. */
  readonly place: number;
  run(task: () => void): void;
}

/** Each direction between two machines is a link with its own rate. */
export interface LinkTuning {
  /** The range of rates. Their logarithms are uniformly distributed. */
  readonly minMbits: number;
  readonly maxMbits: number;
  /** The latency of a link, to which the delays of `NetworkTuning` are added. */
  readonly latencyMs: number;
  /** The buffers of both kernels for one direction of a connection. */
  readonly maxSocketBytes: number;
}

/** The largest `data` event, as in Node. */
const maxSegmentBytes = 64 * 1024;
/** How long one connection may use a link before the next one has its turn. */
const tickMs = 4;
/** TCP repeats a lost segment after this time, and doubles it for each further attempt. */
const resendMs = 200;
const synResendMs = 1_000;
const bytesPerMbitMs = 125;
/** The port of every server. */
export const port = 1;

interface Listener {
  readonly process: SimProcess;
  readonly onConnection: (socket: SimSocket) => void;
}

/** Bytes, or the end of the stream. */
type Segment = Uint8Array | "end";

interface Write {
  readonly bytes: Uint8Array;
  /** Bytes that the kernel has taken. */
  taken: number;
  readonly written: (error?: Error | null) => void;
}

/**
 * TCP between the machines of a `SimNetwork`, with its partitions, delays and losses: a lost
 * segment is sent again and delays everything after it. Connections between two machines take turns
 * on the link.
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
  /** Machines without power. */
  readonly #dark = new Set<number>();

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
   * The rate of the slowest connection between the first `machines`, in bytes a ms. It is limited
   * by the link, and by the buffers of the kernels.
   */
  slowestOf(machines: number): number {
    let slowest = this.tuning.maxSocketBytes / this.tuning.latencyMs;
    for (let from = 0; from < machines; from++)
      for (let to = 0; to < machines; to++)
        if (from !== to) slowest = Math.min(slowest, this.link(from, to).bytesPerMs);
    return slowest;
  }

  listen(process: SimProcess, onConnection: (socket: SimSocket) => void): void {
    this.#listeners.set(process.place, { process, onConnection });
  }

  stopListening(place: number): void {
    this.#listeners.delete(place);
  }

  connect(process: SimProcess, to: number): SimSocket {
    const socket = new SimSocket(this, process, to);
    this.#sockets.add(socket);
    this.#sendSyn(socket, synResendMs);
    return socket;
  }

  /**
   * The process on this machine has ended. The kernel closes its connections, unless the power
   * failed: then other machines are not notified, and what they send is lost until the machine is
   * back.
   */
  processEnded(place: number, powerOff: boolean): void {
    this.stopListening(place);
    if (powerOff) this.#dark.add(place);
    for (const socket of this.#sockets) {
      if (socket.process.place === place) socket.vanish(!powerOff);
    }
  }

  powerOn(place: number): void {
    this.#dark.delete(place);
  }

  /** One end is closed; its data may still be on the way. */
  closed(socket: SimSocket): void {
    if (socket.peer?.destroyed === false) return;
    this.#sockets.delete(socket);
    if (socket.peer !== null) this.#sockets.delete(socket.peer);
  }

  /** Whether data that is sent now will be lost. */
  isCut(from: number, to: number): boolean {
    return this.network.isBlocked(from, to) || this.#dark.has(from) || this.#dark.has(to);
  }

  latency(): number {
    return this.tuning.latencyMs + this.network.delay();
  }

  isLost(): boolean {
    return this.#prng.chance(this.network.tuning.lossChance);
  }

  #sendSyn(socket: SimSocket, resendAfterMs: number): void {
    const { place: from } = socket.process;
    const { to } = socket;
    this.clock.after(this.latency(), () => {
      if (socket.destroyed) return;
      if (this.isCut(from, to) || this.isCut(to, from) || this.isLost()) {
        this.clock.after(resendAfterMs, () => this.#sendSyn(socket, 2 * resendAfterMs));
        return;
      }
      const listener = this.#listeners.get(to);
      if (listener === undefined) {
        this.clock.after(this.latency(), () => socket.refused());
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

/** One direction between two machines. Connections take turns to send. */
class Link {
  readonly bytesPerMs: number;
  readonly #segmentBytes: number;
  readonly #clock: VirtualClock;
  readonly #senders: SimSocket[] = [];
  #freeAt = 0;
  #isPlanned = false;

  constructor(clock: VirtualClock, bytesPerMs: number) {
    this.#clock = clock;
    this.bytesPerMs = bytesPerMs;
    this.#segmentBytes = Math.min(maxSegmentBytes, Math.ceil(tickMs * bytesPerMs));
  }

  /** Adds a socket with data to send. Further calls before its turn have no effect. */
  add(socket: SimSocket): void {
    this.#standInLine(socket);
    if (!this.#isPlanned) this.#serve();
  }

  #standInLine(socket: SimSocket): void {
    if (socket.isInLine) return;
    socket.isInLine = true;
    this.#senders.push(socket);
  }

  #serve(): void {
    const clock = this.#clock;
    const senders = this.#senders;
    while (senders.length > 0 && this.#freeAt <= clock.now) {
      const socket = senders.shift()!;
      socket.isInLine = false;
      const segment = socket.takeSegment(this.#segmentBytes);
      if (segment === undefined) continue;
      const transmissionMs = segment.length / this.bytesPerMs;
      this.#freeAt = clock.now + transmissionMs;
      socket.sendSegment(segment, transmissionMs);
      if (socket.hasToSend) this.#standInLine(socket);
    }
    if (senders.length > 0) this.#serveLater();
  }

  #serveLater(): void {
    const clock = this.#clock;
    this.#isPlanned = true;
    clock.after(this.#freeAt - clock.now, () => {
      this.#isPlanned = false;
      // Because of rounding this may be slightly before `#freeAt`.
      this.#freeAt = clock.now;
      this.#serve();
    });
  }
}

/** The part of Node's `Socket` that the RPC layer uses. */
export class SimSocket extends EventEmitter {
  destroyed = false;
  writableEnded = false;
  /** Bytes written that the kernel has not taken yet. */
  writableLength = 0;
  /** The other end of the connection, once there is one. */
  peer: SimSocket | null = null;
  readonly process: SimProcess;
  readonly to: number;
  /** Whether the socket waits for its turn on the link. */
  isInLine = false;
  /** When the newest segment arrives at the other end. Later ones arrive after it. */
  arrivedAt = 0;
  readonly #tcp: SimTcp;
  /** Writes that the kernel has not taken completely. */
  #writes: Write[] = [];
  /** Segments that the kernel has not sent yet. */
  #queue: Segment[] = [];
  /** Bytes in the kernels that the other end has not read yet. */
  #kernelBytes = 0;
  /** Segments on their way. */
  readonly #travelling: Segment[] = [];
  /** A lost segment that is sent again, and the segments after it. */
  #resending: Segment[] = [];
  /** Segments that have arrived but were not read yet. */
  #unread: Segment[] = [];
  /** A segment was lost and will never be repeated, so TCP delivers none of those behind it. */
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
    return addressOf(this.to);
  }

  get remotePort(): number {
    return port;
  }

  // --- what the RPC layer calls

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
    // The kernel sends a reset if it drops unread data.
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

  // --- what the network calls

  connected(): void {
    if (this.destroyed) return;
    this.process.run(() => {
      if (!this.destroyed) this.emit("connect");
    });
  }

  refused(): void {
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
    this.#travelling.push(segment);
    this.arrivedAt = Math.max(this.arrivedAt, clock.now + transmissionMs + this.#tcp.latency());
    // Each arrival takes the oldest segment, which keeps their order in spite of rounding.
    clock.after(this.arrivedAt - clock.now, () => this.#segmentArrives(this.#travelling.shift()!));
  }

  /** The process of this end has ended. */
  vanish(tellsPeer: boolean): void {
    if (tellsPeer && !this.destroyed) this.#sendReset();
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
    return this.#tcp.isCut(this.process.place, this.to);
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
    // The other end is closed, so its kernel answers with a reset.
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

  /** The other end has read `bytes`; after the latency there is room for more data. */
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
    this.#tcp.link(this.process.place, this.to).add(this);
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

/** The host name of the machine at `place`. */
export function addressOf(place: number): string {
  return `machine-${place}`;
}

export function placeOf(address: string): number {
  return Number(address.slice("machine-".length));
}

function systemError(syscall: string, code: string): Error {
  return Object.assign(new Error(`${syscall} ${code}`), { code, syscall });
}
