import { randomBytes } from "node:crypto";
import { setLogTime } from "../../cluster/replica/entries.js";
import { noBytes } from "../../lib/bytes.js";
import { encodeWrite } from "../../kvserver/state/log/entries.js";
import { KvStateMachine } from "../../kvserver/state/stateMachine.js";
import { toReceivedWrite } from "../../proto/writeRequestCodec.js";
import { formatKey, findStride } from "./keys.js";

/** State machine time per operation, in us. */
export interface StepTimes {
  readonly put: number;
  readonly newKey: number;
  readonly get: number;
}

const clientId = randomBytes(16);
const limits = { maxKeys: 1, maxBytes: 0xffff_ffff };
/** Commands are built in batches beforehand, outside the timed section. */
const batch = 10_000;
/** Enough iterations for JIT warm-up and a stable mean. */
const batches = 30;

/** Generates put commands for one session, with Clerk-style sequence numbers. */
class Steps {
  readonly #machine = new KvStateMachine();
  readonly #value: Uint8Array;
  #requestId = 0;

  constructor(value: Uint8Array) {
    this.#value = value;
    this.#machine.sessions.advanceClock(Date.now());
    this.#machine.sessions.open(clientId);
  }

  /** Applies a put for each key and returns the elapsed ms. */
  put(keys: readonly Uint8Array[]): number {
    const commands = keys.map((key) => this.#command(key));
    const startedAt = performance.now();
    for (const command of commands) this.#machine.apply(command, 1);
    return performance.now() - startedAt;
  }

  get(keys: readonly Uint8Array[]): number {
    const startedAt = performance.now();
    for (const key of keys) this.#machine.data.peek(key);
    return performance.now() - startedAt;
  }

  #command(key: Uint8Array): Uint8Array {
    const requestId = ++this.#requestId;
    const operations = [{ key, value: this.#value }];
    const request = { clientId, requestId, firstUnfinished: requestId, operations };
    const command = encodeWrite(toReceivedWrite(request).encoded, noBytes, limits);
    setLogTime(command, Date.now());
    return command;
  }
}

/** Measures mean operation times in a store of `keys` keys, accessed without locality. */
export function stepTimes(keys: number, value: Uint8Array): StepTimes {
  const steps = new Steps(value);
  const stride = findStride(keys);
  // Even-numbered keys are preloaded; odd-numbered keys are used for inserts.
  const some = (from: number, count: number, shift = 0): Uint8Array[] =>
    Array.from({ length: count }, (_, i) =>
      Buffer.from(formatKey(2 * (((from + i) * stride) % keys) + shift)),
    );
  for (let n = 0; n < keys; n += batch) steps.put(some(n, Math.min(batch, keys - n)));
  const sum = { put: 0, get: 0 };
  for (let i = 0; i < batches; i++) {
    sum.put += steps.put(some(i * batch, batch));
    sum.get += steps.get(some(i * batch, batch));
  }
  const added = Math.min(keys, batch);
  const newKey = steps.put(some(0, added, 1)) / added;
  const all = batch * batches;
  return { put: (sum.put / all) * 1000, newKey: newKey * 1000, get: (sum.get / all) * 1000 };
}
