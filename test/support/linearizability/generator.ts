/** Generates histories of a correct store: each operation takes effect atomically between its call and return. */

import { Prng } from "../prng.js";
import type { Operation, OperationOutcome } from "./operation.js";

export interface HistoryShape {
  readonly seed: number;
  readonly operations: number;
  readonly clients: number;
  readonly keys: number;
  /** Relative frequency of each kind of operation. */
  readonly weights: { readonly put: number; readonly append: number; readonly get: number };
  /** Fraction of operations with an unknown outcome. Half of them take effect, some of them late. */
  readonly unknownShare: number;
  /** The value of write number `index`. */
  readonly value: (index: number, random: () => number) => string;
}

/** Gives each write a unique value. */
export const distinctValue = (index: number): string => `${index};`;

interface Draft {
  readonly client: number;
  readonly key: number;
  readonly kind: Operation["kind"];
  readonly value: string;
  readonly callTime: number;
  readonly returnTime: number;
  readonly outcome: OperationOutcome;
  /** Infinity if the operation never takes effect. */
  readonly effectTime: number;
}

/** Generates a linearizable history. */
export function generateHistory(shape: HistoryShape): Operation[] {
  const random = new Prng(shape.seed).float;
  const clientTimes = Array.from({ length: shape.clients }, () => random());
  const drafts = Array.from({ length: shape.operations }, (_, index) => {
    const client = Math.floor(random() * shape.clients);
    const draft = draftOperation(shape, index, client, clientTimes[client]!, random);
    // Most clients continue immediately, so that nearly every client has an operation in flight.
    const pause = random() < 0.2 ? random() * 3 : random() * 0.1;
    clientTimes[client] = draft.callTime + (draft.returnTime - draft.callTime || 1) + pause;
    return draft;
  });
  return execute(drafts);
}

function draftOperation(
  shape: HistoryShape,
  index: number,
  client: number,
  callTime: number,
  random: () => number,
): Draft {
  const { weights } = shape;
  const kindAt = random() * (weights.put + weights.append + weights.get);
  const kind =
    kindAt < weights.put ? "put" : kindAt < weights.put + weights.append ? "append" : "get";
  const key = Math.floor(random() * shape.keys);
  const value = shape.value(index, random);
  const returnTime = callTime + 0.5 + random();
  const isUnknown = random() < shape.unknownShare;
  const lateEffect = random() < 0.5 ? callTime + random() * 10 : Infinity;
  const effectTime = isUnknown ? lateEffect : callTime + random() * (returnTime - callTime);
  const outcome = isUnknown ? "unknown" : "ok";
  return { client, key, kind, value, callTime, returnTime, outcome, effectTime };
}

function execute(drafts: readonly Draft[]): Operation[] {
  const store = new Map<number, Uint8Array>();
  const effects = [...drafts].sort((a, b) => (a.effectTime < b.effectTime ? -1 : 1));
  return effects.map((draft) => {
    const { client, key, kind, outcome, callTime, effectTime } = draft;
    const old = store.get(key);
    const value = Buffer.from(draft.value);
    const common = {
      client: `client ${client}`,
      key: Buffer.from(`key ${key}`),
      outcome,
      callTime,
      returnTime: outcome === "unknown" ? Infinity : draft.returnTime,
    };
    if (kind === "get") return { ...common, kind, output: old };
    if (effectTime !== Infinity) {
      store.set(key, kind === "append" && old ? Buffer.concat([old, value]) : value);
    }
    return { ...common, kind, value };
  });
}
