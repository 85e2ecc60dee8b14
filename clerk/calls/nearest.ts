import type { ClerkEnvironment } from "../../lib/environment.js";
import type { KnownNode, NodeTable } from "./nodeTable.js";
import type { Probes } from "./probes.js";

/** Interval between latency probes. */
const nearestProbeMs = 60_000;
/** Minimum interval between probes after the nearest node has failed. */
const minNearestProbeMs = 1_000;

/** Finds the node with the lowest latency, for reads and watches that any node may serve. */
export class Nearest {
  readonly #table: NodeTable;
  readonly #environment: ClerkEnvironment;
  readonly #probes: Probes;
  #fastest: KnownNode;
  #measureAt = -Infinity;
  #measured: Promise<unknown> = Promise.resolve();

  constructor(table: NodeTable, environment: ClerkEnvironment, probes: Probes) {
    this.#table = table;
    this.#environment = environment;
    this.#probes = probes;
    this.#fastest = table.all[0]!;
  }

  /** The fastest node according to the latest measurement. */
  get node(): KnownNode {
    if (this.#environment.now() >= this.#measureAt) this.#measured = this.#measure();
    if (!this.#table.all.includes(this.#fastest)) this.#fastest = this.#table.all[0]!;
    return this.#fastest;
  }

  /** Like `node`, but waits for the first response of a pending measurement. */
  async find(): Promise<KnownNode> {
    // The getter starts a measurement if one is due.
    void this.node;
    await this.#measured;
    return this.node;
  }

  /** Records a failure of `node`. The next node in the table is used until the next measurement. */
  failed(node: KnownNode): void {
    if (this.#fastest !== node) return;
    this.#fastest = this.#table.after(node);
    const soon = this.#environment.now() + minNearestProbeMs;
    this.#measureAt = Math.min(this.#measureAt, soon);
  }

  /** Resolves when the first node has responded, or all have failed. */
  async #measure(): Promise<void> {
    this.#measureAt = this.#environment.now() + nearestProbeMs;
    let fastestMs = Infinity;
    const measurements = this.#table.all.map(async (node) => {
      const ms = await this.#roundTripMs(node);
      if (ms >= fastestMs) return;
      fastestMs = ms;
      this.#fastest = node;
    });
    await Promise.any(measurements).catch(() => {});
  }

  #roundTripMs(node: KnownNode): Promise<number> {
    const { stub } = node;
    return new Promise((resolve, reject) => {
      // Measure a second request (protocol v2 only), because the first may include connection setup.
      this.#probes.send(node, () => {
        if (stub.protocolVersion !== 2) return reject(new Error("no response"));
        const sentAt = this.#environment.now();
        const request = { reads: [], stale: true };
        stub.read(request, minNearestProbeMs, (reply, failure) => {
          if (reply === null) reject(new Error(failure!.text));
          else resolve(this.#environment.now() - sentAt);
        });
      });
    });
  }
}
