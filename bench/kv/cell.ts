import { randomBytes } from "node:crypto";
import { closedLoop, openLoop, type LoadResult, type Operation } from "./load.js";
import { formatKey, findStride } from "./keys.js";
import type { Setup, WorkloadKind } from "./plan.js";
import { cpuSeconds } from "./processes.js";
import type { Caller, Target } from "./target.js";

/** One measurement: a target, a workload and a load level. */
export interface Cell extends LoadResult {
  readonly target: string;
  readonly work: WorkloadKind;
  /** Calls in flight (closed loop) or calls per second (open loop). */
  readonly load: number;
  readonly loop: "closed" | "open";
  /** CPU use; 1 is one busy core. */
  readonly clientCpu: number;
  readonly leaderCpu: number;
  /** Mean CPU use per follower. */
  readonly followerCpu: number;
  /** Log entries per fsync on the leader. */
  readonly batch: number | null;
}

/** Puts in flight while the keys are preloaded. */
const fillInFlight = 64;

/** Generates load against one running target. */
export class Bench {
  readonly #target: Target;
  readonly #setup: Setup;
  readonly #value: Uint8Array;
  readonly #stride: number;
  /** Precomputed, because the client shares the CPU with the nodes. */
  readonly #keys: readonly string[];

  constructor(target: Target, setup: Setup) {
    this.#target = target;
    this.#setup = setup;
    this.#value = randomBytes(setup.valueBytes);
    this.#stride = findStride(setup.keys);
    this.#keys = Array.from({ length: setup.keys }, (_, n) => formatKey(n));
  }

  /** Preloads the keys, skipping the first `written`. */
  async fill(written = 0): Promise<void> {
    const [caller] = await this.#target.connect(1);
    let n = written;
    const fillSome = async (): Promise<void> => {
      while (n < this.#keys.length) await caller!.put(this.#keys[n++]!, this.#value);
    };
    await Promise.all(Array.from({ length: fillInFlight }, fillSome));
    await caller!.close();
  }

  async measure(work: WorkloadKind, load: number, loop: "closed" | "open"): Promise<Cell> {
    const { ownConnections, connections } = this.#setup;
    const callers = await this.#target.connect(ownConnections ? load : Math.min(connections, load));
    const cell = await this.drive(callers, work, load, loop);
    await Promise.all(callers.map((caller) => caller.close()));
    return cell;
  }

  /** Distributes calls round-robin over the callers. Does not close them. */
  async drive(
    callers: readonly Caller[],
    work: WorkloadKind,
    load: number,
    loop: "closed" | "open" = "closed",
  ): Promise<Cell> {
    const { leader, followers } = await this.#target.processes();
    const pids = [process.pid, leader, ...followers];
    const cpuBefore = pids.map(cpuSeconds);
    const countersBefore = await this.#target.counters();
    const startedAt = performance.now();
    const run = loop === "closed" ? closedLoop : openLoop;
    const result = await run(this.#operation(work, callers), load, this.#setup);
    const seconds = (performance.now() - startedAt) / 1000;
    const cpu = pids.map((pid, i) => (cpuSeconds(pid) - cpuBefore[i]!) / seconds);
    const counters = await this.#target.counters();
    const ofFollowers = cpu.slice(2);
    return {
      target: this.#target.name,
      work,
      load,
      loop,
      ...result,
      clientCpu: cpu[0]!,
      leaderCpu: cpu[1]!,
      followerCpu: ofFollowers.reduce((a, b) => a + b, 0) / Math.max(1, ofFollowers.length),
      batch:
        counters === null || countersBefore === null || work === "get"
          ? null
          : (counters.entries - countersBefore.entries) / (counters.syncs - countersBefore.syncs),
    };
  }

  #operation(work: WorkloadKind, callers: readonly Caller[]): Operation {
    const value = this.#value;
    const stride = this.#stride;
    const keys = this.#keys;
    const of = (n: number): Caller => callers[n % callers.length]!;
    const key = (n: number): string => keys[(n * stride) % keys.length]!;
    if (work === "put") return (n) => of(n).put(key(n), value);
    return (n) => of(n).get(key(n));
  }
}
