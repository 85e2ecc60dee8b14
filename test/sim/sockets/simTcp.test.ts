import { describe, expect, test, vi } from "vitest";
import { Prng } from "../../support/prng.js";
import { VirtualClock } from "../../support/virtualClock.js";
import { reliableNetwork, SimNetwork } from "../network.js";
import { SimTcp, type LinkTuning, type SimProcess, type SimSocket } from "./simTcp.js";

const latencyMs = 5;
/** 1,000 bytes per ms. */
const mbits = 8;

function process(endpoint: number): SimProcess {
  return { endpoint, run: (task) => task() };
}

/** Two machines; machine 1 is the listener. */
class Pair {
  readonly clock = new VirtualClock();
  readonly network = new SimNetwork(this.clock, new Prng(1), 2, {
    ...reliableNetwork,
    minDelayMs: 0,
    maxDelayMs: 0,
  });
  readonly tcp: SimTcp;
  readonly accepted: SimSocket[] = [];
  /** Per connection: arrival times with cumulative byte counts. */
  readonly arrivals: [ms: number, bytes: number][][] = [];

  constructor(tuning: Partial<LinkTuning> = {}) {
    const links = { minMbits: mbits, maxMbits: mbits, latencyMs, maxSocketBytes: 1e9, ...tuning };
    this.tcp = new SimTcp(this.clock, this.network, new Prng(2), 2, links);
    this.tcp.listen(process(1), (socket) => this.#accept(socket));
  }

  /** Connects from machine 0 and resolves once the connection is established. */
  async connect(): Promise<SimSocket> {
    const socket = this.tcp.connect(process(0), 1);
    socket.on("error", () => {});
    await this.run();
    return socket;
  }

  async run(ms = Infinity): Promise<void> {
    const until = this.clock.now + ms;
    while (this.clock.step(until)) await new Promise(setImmediate);
  }

  #accept(socket: SimSocket): void {
    const arrivals: [number, number][] = [];
    let bytes = 0;
    socket.on("data", (data: Buffer) => arrivals.push([this.clock.now, (bytes += data.length)]));
    socket.on("error", () => {});
    this.accepted.push(socket);
    this.arrivals.push(arrivals);
  }
}

describe("a simulated connection", () => {
  test("delivers after the transmission time plus the link latency", async () => {
    const pair = new Pair();
    const socket = await pair.connect();
    const begunAt = pair.clock.now;
    socket.write(Buffer.alloc(1_000_000));
    await pair.run();
    const [arrivedAt, bytes] = pair.arrivals[0]!.at(-1)!;
    expect(arrivedAt - begunAt).toBeCloseTo(1_000 + latencyMs);
    expect(bytes).toBe(1_000_000);
  });

  test("delivers nothing after a lost segment that is never retransmitted", async () => {
    const pair = new Pair();
    const socket = await pair.connect();
    const isLost = vi.spyOn(pair.tcp, "isLost").mockReturnValue(true);
    socket.write(Buffer.alloc(100));
    pair.clock.after(latencyMs - 1, () => socket.write(Buffer.alloc(100)));
    pair.clock.after(latencyMs + 1, () => {
      isLost.mockReturnValue(false);
      pair.tcp.processExited(0, false);
    });
    await pair.run();
    expect(pair.arrivals[0]).toEqual([]);
  });

  test("shares its link: a small message does not wait for the end of a large one", async () => {
    const pair = new Pair();
    const [large, small] = [await pair.connect(), await pair.connect()];
    const begunAt = pair.clock.now;
    large.write(Buffer.alloc(1_000_000));
    small.write(Buffer.alloc(100));
    await pair.run();
    expect(pair.arrivals[1]![0]![0] - begunAt).toBeLessThan(20);
    expect(pair.arrivals[0]!.at(-1)![0] - begunAt).toBeGreaterThan(1_000);
  });

  test("applies backpressure when its buffers are full", async () => {
    const pair = new Pair({ maxSocketBytes: 10_000 });
    const socket = await pair.connect();
    pair.accepted[0]!.pause();
    expect(socket.write(Buffer.alloc(10_000))).toBe(true);
    expect(socket.write(Buffer.alloc(5_000))).toBe(false);
    await pair.run();
    expect([socket.writableLength, pair.arrivals[0]]).toEqual([5_000, []]);
    pair.accepted[0]!.resume();
    await new Promise(setImmediate);
    await pair.run();
    expect([socket.writableLength, pair.arrivals[0]!.at(-1)![1]]).toEqual([0, 15_000]);
  });

  test("retransmits in order after a partition heals", async () => {
    const pair = new Pair();
    const socket = await pair.connect();
    pair.network.split(new Set([0]));
    socket.write(Buffer.from("one"));
    await pair.run(500);
    pair.network.heal();
    socket.write(Buffer.from("four"));
    await pair.run();
    expect(pair.arrivals[0]!.map(([, bytes]) => bytes)).toEqual([3, 7]);
  });

  test("is reset when the peer process exits, but after a power failure only on the next send", async () => {
    for (const powerOff of [false, true]) {
      const pair = new Pair();
      const socket = await pair.connect();
      pair.tcp.processExited(1, powerOff);
      await pair.run(1_000);
      expect(socket.destroyed).toBe(!powerOff);
      pair.tcp.powerOn(1);
      socket.write(Buffer.from("anybody there?"));
      await pair.run();
      expect(socket.destroyed).toBe(true);
    }
  });

  test("is refused when nothing is listening", async () => {
    const pair = new Pair();
    pair.tcp.stopListening(1);
    const socket = pair.tcp.connect(process(0), 1);
    const failed = new Promise((resolve) => socket.on("error", resolve));
    await pair.run();
    expect(await failed).toMatchObject({ code: "ECONNREFUSED", syscall: "connect" });
  });
});
