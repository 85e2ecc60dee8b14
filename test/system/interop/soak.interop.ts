import { expect, it } from "vitest";
import { closeAfterTest } from "../../support/fixtures.js";
import { Prng } from "../../support/prng.js";
import { type Kind, type ProcessCluster } from "../../support/processCluster.js";
import { missingPuts, ensureJsLeader, ensureCppLeader } from "./leadership.js";
import { Load, ClerkWriter, CppWriter } from "./load.js";
import { createMixedCluster, describeNodes, getNodeIds, stoppedCppNodes } from "./mixedCluster.js";

/** Runs a series of mixed clusters under load and fault injection. Use `npm run soak -- interop` for a longer run. */
const seconds = Number(process.env["INTEROP_SECONDS"] ?? 20);
const seed = Number(process.env["INTEROP_SEED"] ?? 1);

const mixtures: readonly (readonly Kind[])[] = [
  ["cpp", "js", "js"],
  ["js", "cpp", "cpp"],
  ["js", "js", "cpp"],
  ["cpp", "cpp", "js"],
];
/** Per-cluster limit, because the logs are never compacted. */
const maxFaults = 25;
const maxPauseMs = 1_500;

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
  /** Lost puts and unexpected process exits. */
  readonly failures: string[] = [];
  readonly #prng = new Prng(seed);
  readonly #until = performance.now() + seconds * 1_000;

  get isOver(): boolean {
    return performance.now() >= this.#until;
  }

  async runOne(): Promise<void> {
    const current = await createMixedCluster(this.#prng.pick(mixtures));
    current.startAll();
    await current.leader();
    const cppWriter = new CppWriter("cpp", current.nodesFile);
    const load = closeAfterTest(
      new Load([
        cppWriter,
        ...ClerkWriter.together(["a", "b", "c"], current.nodes),
        ...ClerkWriter.together(["d"], current.nodes),
      ]),
    );
    for (let faults = 0; faults < maxFaults && !this.isOver; faults++) {
      await load.more(this.#prng.int(1, 100));
      await this.#fault(current, load);
      this.#check(current, current.unexpectedExits);
      // These puts ensure that a majority has caught up, so that the next fault cannot lose data.
      await load.more(30);
    }
    const missing = await missingPuts(current, load);
    const exitReports = [
      ...current.unexpectedExits,
      ...(cppWriter.unexpectedExit === "" ? [] : [cppWriter.unexpectedExit]),
    ];
    this.#check(current, [...missing.map((put) => `lost: ${put}`), ...exitReports]);
    this.#add(current, load, cppWriter);
    await load.close();
    await current.close();
  }

  #check(current: ProcessCluster, failures: readonly string[]): void {
    if (failures.length === 0) return;
    this.failures.push(...failures, describeNodes(current));
    throw new Error(`seed ${seed}: ${this.failures.join("\n")}`);
  }

  async #fault(current: ProcessCluster, writing: Load): Promise<void> {
    const jsNode = this.#prng.pick(getNodeIds(current, "js"));
    switch (this.#prng.int(0, 5)) {
      case 0:
        return void (await ensureCppLeader(current, writing));
      case 1:
        return void (await ensureJsLeader(current));
      case 2:
        return void (await current.restart(jsNode, "SIGTERM"));
      case 3:
        return void (await current.restart(jsNode, "SIGKILL"));
      case 4: {
        // Only a JS leader waits until a C++ node is ready.
        await ensureJsLeader(current);
        await current.restart(this.#prng.pick(getNodeIds(current, "cpp")));
        return void (await ensureJsLeader(current));
      }
      default: {
        const id = this.#prng.int(0, current.kinds.length - 1);
        if (stoppedCppNodes(current).includes(id)) return;
        current.pause(id);
        await new Promise((resolve) => setTimeout(resolve, this.#prng.between(10, maxPauseMs)));
        current.resume(id);
        // The pause may have caused a C++ leader to exit.
        await ensureJsLeader(current);
      }
    }
  }

  #add({ counts, exits, nodes }: ProcessCluster, load: Load, cppWriter: CppWriter): void {
    this.total.clusters++;
    this.total.puts += load.acknowledged;
    this.total.cppPuts += cppWriter.acknowledged;
    this.total.failovers += counts.failovers;
    this.total.restarts += counts.starts - nodes.length;
    this.total.kills += counts.stops;
    this.total.freezes += counts.pauses;
    this.total.lateEnds += exits.length;
    this.total.clerkEnds += cppWriter.finExits;
  }
}

it(
  `mixed clusters lose no acknowledged put in ${seconds} s (seed ${seed})`,
  async () => {
    const soak = new Soak();
    while (!soak.isOver) await soak.runOne();
    const { total } = soak;
    expect(soak.failures).toEqual([]);
    expect(total.puts).toBeGreaterThan(0);
    console.log(
      `seed ${seed}: ${total.clusters} clusters, ${total.puts} puts (${total.cppPuts} by C++ clerks), ` +
        `${total.failovers} failovers, ${total.restarts} restarts, ${total.freezes} pauses, ` +
        `${total.kills} processes killed by the test; ${total.lateEnds} C++ leaders exited on ` +
        `a slow put and ${total.clerkEnds} C++ clerks on a FIN, no other exits`,
    );
  },
  seconds * 1_000 + 240_000,
);
