/** Sends one input to a provider on a new connection, and validates the response. */

import { connect, type Socket } from "node:net";
import type { Prng } from "../../support/prng.js";
import { frame } from "../wireFrames.js";
import { findFault, predict, isSatisfied, type Expectation } from "./expectation.js";
import type { Input } from "./mutate.js";
import type { Limits } from "./wireModel.js";

/** Generous per-input timeout, to allow for a busy machine. */
const inputTimeoutMs = 30_000;
/** Sent after an input that ends on a frame boundary. The pong proves that the provider is at a boundary too. */
const lastPingId = Number.MAX_SAFE_INTEGER - 2;
const lastPing = frame({ call_id: lastPingId, flags: 4 });

/**
 * `responded`: all expected replies arrived; `ended`: the provider closed the connection, as expected; `left`: the
 * attacker closed it.
 */
export type Ending = "responded" | "ended" | "left";

export interface AttackResult {
  readonly ending: Ending;
  /** Description of the provider's protocol violation, if any. */
  readonly fault: string | null;
  readonly frames: number;
  readonly oneWayHangs: number;
}

export async function attack(
  port: number,
  input: Input,
  limits: Limits,
  prng: Prng,
): Promise<AttackResult> {
  const bytes = Buffer.concat(input.chunks);
  const first = predict(bytes, limits);
  const pinged = first.end === "whole" && !first.ends && first.v1 === 0;
  const chunks = pinged ? [...input.chunks, lastPing] : input.chunks;
  const expected = pinged ? predict(Buffer.concat(chunks), limits) : first;
  const leaves = !pinged && !expected.ends && prng.chance(0.5);
  const connection = new Attacker(port, expected);
  const satisfied = await connection.run(chunks, leaves);
  connection.leave(prng.chance(0.1));
  const fault = findFault(expected, connection.received);
  return {
    ending: expected.ends ? "ended" : leaves ? "left" : "responded",
    fault: fault ?? connection.fault ?? (satisfied ? null : "an expected reply never arrived"),
    frames: expected.frames,
    oneWayHangs: expected.oneWayHangs,
  };
}

class Attacker {
  readonly #expected: Expectation;
  readonly #socket: Socket;
  readonly #chunks: Buffer[] = [];
  #closed = false;
  #changed: () => void = () => {};
  fault: string | null = null;

  constructor(port: number, expected: Expectation) {
    this.#expected = expected;
    this.#socket = connect({ host: "127.0.0.1", port, noDelay: true });
    this.#socket.on("data", (chunk: Buffer) => {
      this.#chunks.push(chunk);
      this.#changed();
    });
    this.#socket.on("error", (error: NodeJS.ErrnoException) => {
      // A reset is allowed; any other error is a bug in the fuzzer.
      if (error.code !== "ECONNRESET" && error.code !== "EPIPE") this.fault = String(error);
    });
    this.#socket.on("close", () => this.#onEnd());
    this.#socket.on("end", () => this.#onEnd());
  }

  get received(): Buffer {
    return Buffer.concat(this.#chunks);
  }

  /** Sends all chunks, and returns whether all expected replies arrived. */
  async run(chunks: readonly Buffer[], leaves: boolean): Promise<boolean> {
    for (const piece of chunks) {
      this.#socket.write(piece);
      if (chunks.length > 1) await new Promise((resolve) => setImmediate(resolve));
    }
    return leaves || (await this.#wait());
  }

  /** Closes the connection with a FIN, or with a reset. */
  leave(orderly: boolean): void {
    if (this.#closed) return;
    if (orderly) this.#socket.destroySoon();
    else this.#socket.resetAndDestroy();
  }

  #onEnd(): void {
    const { ends, mayEnd } = this.#expected;
    if (!ends && !mayEnd && !this.#closed && !this.#socket.destroyed) {
      this.fault = "the provider closed the connection although the stream was valid";
    }
    this.#closed = true;
    this.#changed();
  }

  #wait(): Promise<boolean> {
    return new Promise((resolve) => {
      const timer = setTimeout(() => resolve(false), inputTimeoutMs);
      this.#changed = () => {
        if (!isSatisfied(this.#expected, this.received, this.#closed) && !this.#closed) return;
        clearTimeout(timer);
        resolve(isSatisfied(this.#expected, this.received, this.#closed));
      };
      this.#changed();
    });
  }
}
