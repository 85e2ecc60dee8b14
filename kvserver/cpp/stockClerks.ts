/**
 * A stock clerk is the original's clerk in a program that does not call `srand`. Every such process generates the same
 * ClientIds and numbers its requests from 1, so nothing distinguishes its retry from another process's new write.
 */

import { toLatin1 } from "../../lib/bytes.js";
import type { CallOrigin } from "../../rpc/mprpcController.js";

/** A clerk is recognized if its ID comes from this many first calls to `rand()` in its process. */
const maxRandCalls = 4096;
const valuesPerId = 4;
let stockIds: ReadonlySet<string> | undefined;

export function isStockClientId(clientId: Uint8Array): boolean {
  return (stockIds ??= generateStockIds()).has(toLatin1(clientId));
}

/** The original concatenates four calls to `rand()`, in an order of evaluation that depends on the compiler. */
function generateStockIds(): Set<string> {
  const values = generateUnseededRand(maxRandCalls);
  const ids = new Set<string>();
  for (let end = valuesPerId; end <= values.length; end++) {
    const parts = values.slice(end - valuesPerId, end);
    ids.add(parts.join("")).add(parts.toReversed().join(""));
  }
  return ids;
}

/** glibc's additive feedback generator with the seed 1. Source: Peter Selinger, "The GLIBC random number generator". */
function generateUnseededRand(count: number): number[] {
  const discarded = 344;
  const state = [1];
  while (state.length < 31) state.push((16_807 * state.at(-1)!) % (2 ** 31 - 1));
  state.push(...state.slice(0, 3));
  while (state.length < discarded + count) state.push((state.at(-31)! + state.at(-3)!) >>> 0);
  return state.slice(discarded).map((value) => value >>> 1);
}

/**
 * Gives each connection of a stock clerk its own session, which no other connection resumes. A new write is therefore
 * never mistaken for a retry, but a retry on another connection is applied again.
 */
export class StockSessions {
  readonly #random: () => number;
  readonly #suffixes = new WeakMap<CallOrigin, Uint8Array>();

  constructor(random: () => number) {
    this.#random = random;
  }

  /** Returns the name that replaces the ClientId in the log, so that C++ followers distinguish the sessions too. */
  getName(clientId: Uint8Array, connection: CallOrigin): Uint8Array {
    let suffix = this.#suffixes.get(connection);
    if (suffix === undefined) {
      const draw = (): string => Math.floor(this.#random() * 2 ** 52).toString(36);
      suffix = Buffer.from(`#${draw()}.${draw()}`);
      this.#suffixes.set(connection, suffix);
    }
    return Buffer.concat([clientId, suffix]);
  }
}
