/** Throughput. Machine speed drifts from minute to minute, so the checkouts alternate in short slices. */

import { keys, runAll } from "../support/load.js";
import { median } from "../support/results.js";
import { load, startStore } from "./checkout.js";

const sliceMs = 30;
const warmUpMs = 1_000;
/** JIT warm-up time of freshly started nodes, for each kind of call. */
const nodesWarmUpMs = 10_000;

export const callNames = ["put", "get", "transact", "rpc"] as const;
export type CallName = (typeof callNames)[number];
type Call = (n: number) => unknown;

export interface Side {
  readonly calls: Readonly<Record<CallName, Call>>;
  stop(): Promise<void>;
}

/** Starts the cluster, the Clerk and the RPC layer of one checkout. */
export async function startSide(
  checkout: string,
  value: Buffer,
  isWatched: boolean,
): Promise<Side> {
  const { MprpcChannel, RpcProvider } = load(checkout, "rpc");
  const { Health_Stub, HealthService } = load(checkout, "rpc/services");
  const store = await startStore(checkout, 3);
  const { clerk } = store;
  await runAll(keys.length, (n) => clerk.put(keys[n]!, value));
  // The watch fails when the Clerk is closed.
  if (isWatched) takeAll(clerk.watchRange(undefined, { resets: true })).catch(() => {});

  const provider = new RpcProvider();
  provider.notifyService(new HealthService());
  const channel = new MprpcChannel(await provider.run("127.0.0.1", 0));
  const health = new Health_Stub(channel);
  return {
    calls: {
      put: (n) => clerk.put(keys[n % keys.length]!, value),
      get: (n) => clerk.get(keys[n % keys.length]!),
      transact: (n) =>
        clerk.transact(async (tx) => {
          const key = keys[n % keys.length]!;
          await tx.get(key);
          tx.put(key, value);
        }),
      rpc: () => health.Check({}),
    },
    async stop() {
      channel.close();
      await provider.close();
      await store.stop();
    },
  };
}

async function takeAll(events: AsyncIterator<unknown>): Promise<void> {
  while ((await events.next()).done !== true);
}

export async function warmUp(sides: readonly Side[], name: CallName, scale: number): Promise<void> {
  await Promise.all(sides.map(({ calls }) => measureRate(calls[name], 256, nodesWarmUpMs * scale)));
}

/** Measures calls per second for `ms`. */
async function measureRate(call: Call, inFlight: number, ms: number): Promise<number> {
  let done = 0;
  const began = performance.now();
  const runLane = async (): Promise<void> => {
    do await call(done++);
    while (performance.now() < began + ms);
  };
  await Promise.all(Array.from({ length: inFlight }, runLane));
  return (done / (performance.now() - began)) * 1000;
}

/**
 * Returns the calls per second of each call. All but the first are derived from their median ratio to the first in the
 * same round of slices, which cancels the drift.
 */
export async function compareRates(
  calls: readonly Call[],
  inFlight: number,
  durationMs: number,
): Promise<number[]> {
  for (const call of calls) await measureRate(call, inFlight, Math.min(warmUpMs, durationMs / 4));
  const rounds: number[][] = [];
  const end = performance.now() + durationMs;
  do {
    const rates: number[] = [];
    const first = Math.floor(Math.random() * calls.length);
    for (let step = 0; step < calls.length; step++) {
      const at = (first + step) % calls.length;
      rates[at] = await measureRate(calls[at]!, inFlight, sliceMs);
    }
    rounds.push(rates);
  } while (performance.now() < end);
  const base = median(rounds.map((rates) => rates[0]!));
  return calls.map((_, at) => base * median(rounds.map((rates) => rates[at]! / rates[0]!)));
}
