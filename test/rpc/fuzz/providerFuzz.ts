/** Sends batches of inputs to a provider, checking for memory and handler leaks after each batch. */

import { MprpcChannel } from "../../../rpc/index.js";
import { callUnary } from "../../../rpc/stub.js";
import { eventually } from "../../support/eventually.js";
import { kvServerRpcMethods } from "../../support/kvServerRpc.js";
import { Prng } from "../../support/prng.js";
import { attack, type Ending } from "./attack.js";
import { readCorpus } from "./corpus.js";
import { mutate, type Mutation } from "./mutate.js";
import { limits, type Target, type TargetState } from "./target.js";

export interface FuzzOptions {
  readonly seed: number;
  /** Index of the first input. */
  readonly first: number;
  /** End index of the inputs (exclusive). */
  readonly end: number;
  /** Called after each batch. */
  readonly onBatch?: (report: FuzzReport) => void;
}

export interface FuzzReport {
  inputs: number;
  frames: number;
  readonly endings: Record<Ending, number>;
  readonly mutations: Map<Mutation, number>;
  /** Calls by a well-behaved client that runs alongside the attackers. */
  calls: number;
  slowestCallMs: number;
  /** Client errors that the provider has reported. */
  errors: number;
  heapBytesFirst: number;
  maxHeapBytes: number;
  maxRssBytes: number;
}

const concurrency = 32;
const batchInputs = 2_000;
/** Allowed growth of the provider's heap after the first batch. */
const maxHeapGrowthBytes = 32 * 1024 * 1024;
/** Call timeout of the well-behaved client. */
const callTimeoutMs = 30_000;
/** How long a provider may take to clean up closed connections. */
const settleMs = 20_000;

/** Returns a per-input PRNG, so that an input can be replayed on its own. */
export function inputPrng(seed: number, index: number): Prng {
  return new Prng(Math.imul(seed, 0x9e37_79b1) ^ index);
}

/** @throws Error that names the failing input. */
export async function fuzzProvider(target: Target, options: FuzzOptions): Promise<FuzzReport> {
  const run = new ProviderFuzz(target, options);
  try {
    return await run.all();
  } finally {
    run.close();
  }
}

class ProviderFuzz {
  readonly #target: Target;
  readonly #options: FuzzOptions;
  readonly #corpus = readCorpus().requests;
  readonly #caller: MprpcChannel;
  readonly #report: FuzzReport = {
    inputs: 0,
    frames: 0,
    endings: { responded: 0, ended: 0, left: 0 },
    mutations: new Map(),
    calls: 0,
    slowestCallMs: 0,
    errors: 0,
    heapBytesFirst: 0,
    maxHeapBytes: 0,
    maxRssBytes: 0,
  };
  #next: number;
  #oneWayHangs = 0;

  constructor(target: Target, options: FuzzOptions) {
    this.#target = target;
    this.#options = options;
    this.#next = options.first;
    this.#caller = new MprpcChannel({ host: "127.0.0.1", port: target.port });
  }

  async all(): Promise<FuzzReport> {
    while (this.#next < this.#options.end) {
      const end = Math.min(this.#next + batchInputs, this.#options.end);
      const calling = { over: false };
      const lanes = Promise.all(Array.from({ length: concurrency }, () => this.#lane(end)));
      await Promise.all([this.#callOn(calling), lanes.finally(() => (calling.over = true))]);
      await this.#checkProvider();
      this.#options.onBatch?.(this.#report);
    }
    return this.#report;
  }

  close(): void {
    this.#caller.close();
  }

  async #lane(end: number): Promise<void> {
    while (this.#next < end) await this.#one(this.#next++);
  }

  async #one(index: number): Promise<void> {
    const prng = inputPrng(this.#options.seed, index);
    const input = mutate(this.#corpus, prng);
    const result = await attack(this.#target.port, input, limits, prng);
    if (result.fault !== null) throw this.#failure(index, result.fault);
    const report = this.#report;
    report.inputs++;
    report.frames += result.frames;
    report.endings[result.ending]++;
    for (const kind of input.kinds)
      report.mutations.set(kind, (report.mutations.get(kind) ?? 0) + 1);
    this.#oneWayHangs += result.oneWayHangs;
  }

  /** Issues the well-behaved client's calls sequentially. */
  async #callOn(calling: { readonly over: boolean }): Promise<void> {
    do {
      const Key = Buffer.from(`call ${this.#report.calls}`);
      const started = performance.now();
      const options = { timeoutMs: callTimeoutMs };
      const reply = await callUnary(this.#caller, kvServerRpcMethods.Get, { Key }, options);
      if (!Key.equals(reply.Value))
        throw this.#failure(this.#next, "an ordinary call received the reply to another call");
      const tookMs = performance.now() - started;
      this.#report.calls++;
      this.#report.slowestCallMs = Math.max(this.#report.slowestCallMs, tookMs);
    } while (!calling.over);
  }

  /** Checks that the provider has released all attackers' resources and that its heap has not grown. */
  async #checkProvider(): Promise<void> {
    const gone = "all attackers to be disconnected, and their handlers to finish";
    await eventually(gone, () => this.#isQuiet(), settleMs).catch((error: unknown) => {
      throw this.#failure(this.#next, String(error));
    });
    await this.#target.release();
    const state = await this.#target.state();
    const { begun, ended, heapBytes, rssBytes, errors } = state;
    if (begun !== ended)
      throw this.#failure(this.#next, `${begun - ended} handlers never finished`);
    this.#oneWayHangs = 0;
    const report = this.#report;
    if (report.heapBytesFirst === 0) report.heapBytesFirst = heapBytes;
    report.maxHeapBytes = Math.max(report.maxHeapBytes, heapBytes);
    report.maxRssBytes = Math.max(report.maxRssBytes, rssBytes);
    report.errors = errors;
    const grownBytes = heapBytes - report.heapBytesFirst;
    if (globalThis.gc !== undefined && grownBytes > maxHeapGrowthBytes) {
      throw this.#failure(this.#next, `the heap has grown by ${grownBytes} bytes`);
    }
  }

  async #isQuiet(): Promise<TargetState | undefined> {
    const state = await this.#target.state();
    const { connections, begun, ended, hanging } = state;
    const quiet = connections === 1 && hanging <= this.#oneWayHangs && begun - ended === hanging;
    return quiet ? state : undefined;
  }

  #failure(index: number, fault: string): Error {
    const replay = `npm run soak -- fuzz --seed ${this.#options.seed} --input ${index}`;
    return new Error(`input ${index}: ${fault}\n  reproduce with: ${replay}`);
  }
}
