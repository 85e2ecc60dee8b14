import { getSequence } from "../../../cluster/commandHead.js";
import { toLatin1 } from "../../../lib/bytes.js";
import type { mprpc } from "../../../proto/index.js";

/** Counts the ways in which followers forward the writes of etcd clients, to show that a run exercises all of them. */
export class ForwardedWrites {
  /** `reproposed` in a later term, or `resent` in the same term after the leader has ruled out the first attempt. */
  readonly counts = { forwarded: 0, reproposed: 0, resent: 0 };
  /** The latest attempt of each write, by its first value. */
  readonly #attempts = new Map<string, { term: number; sequence: number }>();

  received({ term, commands }: mprpc.forwarding.v1.ProposeRequest): void {
    for (const command of commands) this.#count(term, command);
  }

  #count(term: number, command: Uint8Array): void {
    const [value] = /etcd\d+\.\d+;/.exec(toLatin1(command)) ?? [];
    if (value === undefined) return;
    const sequence = getSequence(command);
    const last = this.#attempts.get(value);
    if (last !== undefined && sequence <= last.sequence) return;
    this.#attempts.set(value, { term, sequence });
    this.counts[last === undefined ? "forwarded" : last.term < term ? "reproposed" : "resent"]++;
  }
}
