import { afterEach, expect, it } from "vitest";
import { Prng } from "../support/prng.js";
import { missingPuts, jsNodeLeads, cppNodeLeads } from "./leadership.js";
import { Load, ClerkWriter, CppWriter } from "./load.js";
import { MixedProcessCluster, type Kind } from "./mixedProcessCluster.js";

/**
 * Mixed clusters under load and faults, one after the other. `npm run soak -- interop` runs for
 * longer.
 */
const seconds = Number(process.env["INTEROP_SECONDS"] ?? 20);
const seed = Number(process.env["INTEROP_SEED"] ?? 1);

const mixtures: readonly (readonly Kind[])[] = [
  ["cpp", "js", "js"],
  ["js", "cpp", "cpp"],
  ["js", "js", "cpp"],
  ["cpp", "cpp", "js"],
];
/** For one cluster, because its logs are never compacted. */
const maxFaults = 25;
const maxPauseMs = 1_500;

let cluster: MixedProcessCluster | null = null;
let load: Load | null = null;

afterEach(async () => {
  await load?.close();
  await cluster?.destroy();
});

class Soak {
  readonly total = {
    clusters: 0,
    puts: 0,
    cppPuts: 0,
    failovers: 0,
    restarts: 0,
    kills: 0,
    freezes: 0,
    lateEnds: 0,
    clerkEnds: 0,
  };
  /** Lost puts, and processes that ended unexpectedly. */
  readonly failures: string[] = [];
  readonly #prng = new Prng(seed);
  readonly #until = performance.now() + seconds * 1_000;

  get isOver(): boolean {
    return performance.now() >= this.#until;
  }

  async runOne(): Promise<void> {
    const current = await MixedProcessCluster.of(this.#prng.pick(mixtures));
    cluster = current;
    current.bootAll();
    await current.leader();
    const cppWriter = new CppWriter("cpp", current.nodesFile);
    load = new Load([
      cppWriter,
      ...ClerkWriter.together(["a", "b", "c"], current.nodes),
      ...ClerkWriter.together(["d"], current.nodes),
    ]);
    for (let faults = 0; faults < maxFaults && !this.isOver; faults++) {
      await load.more(this.#prng.int(1, 100));
      await this.#fault(current, load);
      this.#check(current, current.unwantedEnds);
      // After these puts a majority has all earlier puts again, so that the next fault is harmless.
      await load.more(30);
    }
    const missing = await missingPuts(current, load);
    const ends = [...current.unwantedEnds, ...(cppWriter.badEnd === "" ? [] : [cppWriter.badEnd])];
    this.#check(current, [...missing.map((put) => `lost: ${put}`), ...ends]);
    this.#add(current, cppWriter);
    await load.close();
    await current.destroy();
  }

  #check(current: MixedProcessCluster, failures: readonly string[]): void {
    if (failures.length === 0) return;
    this.failures.push(...failures, current.describe());
    throw new Error(`seed ${seed}: ${this.failures.join("\n")}`);
  }

  async #fault(current: MixedProcessCluster, writing: Load): Promise<void> {
    const jsNode = this.#prng.pick(current.idsOf("js"));
    switch (this.#prng.int(0, 5)) {
      case 0:
        return void (await cppNodeLeads(current, writing));
      case 1:
        return void (await jsNodeLeads(current));
      case 2:
        return current.restart(jsNode, "SIGTERM");
      case 3:
        return current.restart(jsNode, "SIGKILL");
      case 4: {
        // Only a JS leader waits until a C++ node is ready.
        await jsNodeLeads(current);
        await current.restart(this.#prng.pick(current.idsOf("cpp")));
        return void (await jsNodeLeads(current));
      }
      default: {
        const id = this.#prng.int(0, current.kinds.length - 1);
        if (current.missing.includes(id)) return;
        current.freeze(id);
        await new Promise((resolve) => setTimeout(resolve, this.#prng.between(10, maxPauseMs)));
        current.thaw(id);
        // The pause may have ended a C++ leader.
        await jsNodeLeads(current);
      }
    }
  }

  #add({ counts, lateEnds }: MixedProcessCluster, cppWriter: CppWriter): void {
    this.total.clusters++;
    this.total.puts += load!.acknowledged;
    this.total.cppPuts += cppWriter.acknowledged;
    this.total.failovers += counts.failovers;
    this.total.restarts += counts.restarts;
    this.total.kills += counts.kills;
    this.total.freezes += counts.freezes;
    this.total.lateEnds += lateEnds;
    this.total.clerkEnds += cppWriter.finEnds;
  }
}

it(
  `mixed clusters keep what they acknowledged for ${seconds} s (seed ${seed})`,
  async () => {
    const soak = new Soak();
    while (!soak.isOver) await soak.runOne();
    const { total } = soak;
    expect(soak.failures).toEqual([]);
    expect(total.puts).toBeGreaterThan(0);
    console.log(
      `seed ${seed}: ${total.clusters} clusters, ${total.puts} puts (${total.cppPuts} by C++ clerks), ` +
        `${total.failovers} failovers, ${total.restarts} restarts, ${total.freezes} pauses, ` +
        `${total.kills} processes ended by the test; by themselves ${total.lateEnds} C++ leaders for ` +
        `a late put and ${total.clerkEnds} C++ clerks for a FIN, no other`,
    );
  },
  seconds * 1_000 + 240_000,
);
