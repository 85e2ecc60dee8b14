import type { KvStateMachine } from "../../../kvserver/state/stateMachine.js";

/** Bounds on the history floor at an index, across all servers. */
interface Bounds {
  least: number;
  most: number;
}

/**
 * Checks that all servers have the same history floor (oldest retained revision) at the same index. The exception is a
 * server restored from a snapshot without history, whose floor is higher until compaction catches up.
 */
export class HistoryFloors {
  /** Floor bounds for each log index. */
  readonly #floors: Bounds[] = [];
  /** Initial floor of each state machine. */
  readonly #begins = new WeakMap<KvStateMachine, number>();

  /** Call after a state machine is created or restored, and optionally after each command. */
  check(node: number, index: number, machine: KvStateMachine): void {
    const { floor } = machine.data;
    if (!this.#begins.has(machine)) this.#begins.set(machine, floor);
    const known = (this.#floors[index] ??= { least: 0, most: Infinity });
    known.most = Math.min(known.most, floor);
    if (floor > this.#begins.get(machine)!) known.least = Math.max(known.least, floor);
    if (known.least <= known.most) return;
    throw new Error(
      `node ${node} has history floor ${floor} at index ${index}, others have ${known.least} or ${known.most}`,
    );
  }
}
