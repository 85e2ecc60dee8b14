import { Configuration, type Members, type OutgoingRequest } from "../../../raft/core/index.js";
import { CoreNode, newDirectory, newestProgram, type World } from "./coreNode.js";
import { calm, drawTuning, type CoreTuning } from "./coreTuning.js";
import { Invariants } from "../invariants.js";
import type { MemberCounts } from "../memberRules.js";
import { CoreFaults } from "./coreFaults.js";
import { MemberChanges } from "../memberChanges.js";
import { SimNetwork } from "../network.js";
import { Prng } from "../../support/prng.js";
import { SimRpc } from "./simRpc.js";
import { Trace } from "../trace.js";
import { VirtualClock } from "../../support/virtualClock.js";
import { Workload } from "./workload.js";

/** A healed cluster must recover within so many rounds of failed attempts. */
const maxRecoveryRounds = 60;
/** Covers a round trip and a sync for each entry, with the smallest window. */
const recoveryMsPerEntry = 10;
/** A run with more events is in an endless loop. */
const maxEvents = 3_000_000;

export interface CoreRunResult {
  readonly seed: number;
  /** Equal for equal runs. */
  readonly traceHash: string;
  readonly events: number;
  readonly committed: number;
  readonly readsConfirmed: number;
  readonly simulatedMs: number;
  /** The highest term that any node reached. */
  readonly terms: number;
  readonly members: MemberCounts;
}

/** A run failed. The message holds the seed, the command to replay it, and the newest events. */
export class SimulationFailure extends Error {
  override readonly name = "SimulationFailure";
}

export interface CoreSimulationOptions {
  /** Instead of what the seed draws. */
  readonly tuning?: Partial<CoreTuning>;
  /** Writes every event to stderr. */
  readonly printTrace?: boolean;
  /** Called for each request that a core sends. */
  readonly onRequest?: (out: OutgoingRequest) => void;
}

/** A simulated cluster of Raft cores, under conditions that depend on `seed`. */
export class CoreSimulation {
  readonly seed: number;
  readonly tuning: CoreTuning;
  /** All that have ever started. */
  readonly nodes: CoreNode[] = [];
  readonly clock = new VirtualClock();
  readonly network: SimNetwork;
  readonly trace: Trace;
  readonly invariants = new Invariants();
  readonly #rpc: SimRpc;
  readonly #faults: CoreFaults;
  readonly #workload: Workload;
  readonly #updates: Prng;
  readonly #memberChanges: MemberChanges;
  #events = 0;

  constructor(seed: number, options: CoreSimulationOptions = {}) {
    const prng = new Prng(seed);
    const tuning = { ...drawTuning(prng.fork()), ...options.tuning };
    const { clusterSize } = tuning;
    this.seed = seed;
    this.tuning = tuning;
    this.trace = new Trace(options.printTrace);
    const places = Math.max(clusterSize, tuning.members.maxIds);
    this.network = new SimNetwork(this.clock, prng.fork(), places, tuning.network);
    this.#rpc = new SimRpc(this.clock, this.network, prng.fork(), tuning.rpc);
    const { clock, trace, invariants, nodes } = this;
    const rpc = this.#rpc;
    const node = (id: number): CoreNode | undefined => nodes.find((each) => each.id === id);
    const onRequest = options.onRequest ?? ((): void => {});
    const world: World = { clock, rpc, trace, invariants, tuning, node, onRequest };
    const addNode = (id: number, configuration: Configuration): CoreNode => {
      nodes.push(new CoreNode(id, world, prng.fork(), configuration));
      return nodes.at(-1)!;
    };
    const configuration = Configuration.of(Array.from({ length: clusterSize }).keys());
    for (let id = 0; id < clusterSize; id++) addNode(id, configuration);
    this.#faults = new CoreFaults(world, nodes, this.network, prng.fork(), tuning.faults);
    this.#workload = new Workload(world, nodes, prng.fork());
    this.#updates = prng.fork();
    const addMember = (id: number, told: Members, isNew: boolean): CoreNode => {
      const added = addNode(id, new Configuration(told));
      if (!isNew) added.durable.hardState = newDirectory;
      return added;
    };
    const addressesOf = (id: number): string[] => (node(id) === undefined ? [] : ["moved"]);
    this.#memberChanges = new MemberChanges(
      {
        clock,
        invariants,
        nodes,
        tuning: tuning.members,
        addNode: addMember,
        addressesOf,
        clientsFind: () => true,
      },
      prng.fork(),
    );
    this.#faults.mayLoseDisk = (lost) => this.#memberChanges.mayLoseDisk(lost);
    invariants.watch(nodes);
  }

  start(): void {
    for (const node of this.nodes) node.start();
  }

  /** For scenarios: runs until `isDone`, but at most for `ms`. Returns whether `isDone`. */
  runFor(ms: number, isDone: () => boolean = () => false): boolean {
    return this.#runUntil(this.clock.now + ms, isDone);
  }

  /** The node that leads the highest term, or undefined. */
  get leader(): CoreNode | undefined {
    const leaders = this.nodes.filter(({ core }) => core?.role === "leader");
    return leaders.sort((a, b) => b.core!.term - a.core!.term)[0];
  }

  /** A client proposes one batch at `node`; returns the index of its last command, or 0. */
  propose(node: CoreNode): number {
    return this.#workload.propose(node);
  }

  /**
   * Runs the cluster with faults and load for a while. Then the faults end, and the cluster must
   * recover.
   * @throws SimulationFailure
   */
  run(): CoreRunResult {
    try {
      this.start();
      this.#faults.start();
      this.#workload.start();
      this.#scheduleUpdates();
      this.#memberChanges.start();
      this.runFor(this.tuning.runMs);
      this.invariants.checkAll();
      this.#calmDown();
      this.#mustRecover();
      this.invariants.checkAll();
    } catch (error) {
      throw this.#failure(error as Error);
    }
    return this.#result();
  }

  /** Each node gets the newest program at some time, and an operator may be in a hurry. */
  #scheduleUpdates(): void {
    const { runMs, versionIsForced } = this.tuning;
    const atRandom = (task: () => void): void => {
      this.clock.after(this.#updates.between(0, runMs), task);
    };
    for (const node of this.nodes) atRandom(() => node.update());
    if (!versionIsForced) return;
    for (const node of this.nodes) atRandom(() => node.forceVersion());
  }

  #calmDown(): void {
    this.#faults.stop();
    this.#workload.stop();
    this.network.heal();
    this.network.tuning = calm.network;
    this.#rpc.tuning = { ...this.#rpc.tuning, repeatsReplies: false };
    this.#memberChanges.stop();
    for (const node of this.nodes) {
      node.disk.tuning = calm.disk;
      node.resume();
      node.update();
      node.start();
    }
  }

  /**
   * Checks liveness: there is a leader, new commands are committed, changes of the members are completed, every
   * member applies all entries, and every read is answered.
   */
  #mustRecover(): void {
    const deadline = this.clock.now + this.#recoveryMs;
    let proposed = 0;
    const isDone = (): boolean => {
      const { leader } = this;
      if (leader === undefined) return false;
      // The old entries must be committed without the help of a new one.
      const { lastIndex, commitIndex: committed } = leader.core!.log;
      if ((proposed === 0 || proposed > lastIndex) && committed === lastIndex)
        proposed = this.propose(leader);
      this.#memberChanges.startAll();
      const { commitIndex, members } = this.invariants;
      const everywhere = members.committed.members.every(({ id }) => {
        const { core, machine, readsPending } = this.nodes.find((node) => node.id === id)!;
        return (
          machine.index === commitIndex &&
          readsPending === 0 &&
          core?.clusterVersion === newestProgram
        );
      });
      return (
        this.#memberChanges.isComplete && everywhere && proposed !== 0 && commitIndex >= proposed
      );
    };
    if (!this.#runUntil(deadline, isDone)) throw new Error(`no recovery: ${this.#describe()}`);
  }

  /** Enough for elections, timeouts of calls, and all entries that a follower may lack. */
  get #recoveryMs(): number {
    const { node, rpc, faults } = this.tuning;
    const round = Math.max(node.maxElectionTimeoutMs, rpc.timeoutMs, faults.maxDurationMs);
    const longest = Math.max(...this.nodes.map(({ core }) => core?.log.lastIndex ?? 0));
    return maxRecoveryRounds * round + recoveryMsPerEntry * longest;
  }

  /** @returns whether `isDone` became true by `deadline`. */
  #runUntil(deadline: number, isDone: () => boolean): boolean {
    while (!isDone()) {
      if (!this.clock.step(deadline)) return isDone();
      if (++this.#events > maxEvents) throw new Error(`more than ${maxEvents} events`);
    }
    return true;
  }

  #describe(): string {
    const { commitIndex } = this.invariants;
    const nodes = this.nodes.map(({ id, core, machine, readsPending }) => {
      const followers = core?.followers().map((f) => `${f.id}:${f.state}:${f.matchIndex}`) ?? [];
      return `${id} ${core?.role} of ${core?.term}, version ${core?.clusterVersion}, applied ${machine.index}, ${readsPending} reads (${followers.join(" ")})`;
    });
    const members = JSON.stringify(this.invariants.members.committed);
    return `committed ${commitIndex}, members ${members}; ${nodes.join("; ")}`;
  }

  #result(): CoreRunResult {
    return {
      seed: this.seed,
      traceHash: this.trace.hash,
      events: this.#events,
      committed: this.invariants.commitIndex,
      readsConfirmed: this.nodes.reduce((sum, node) => sum + node.readsConfirmed, 0),
      simulatedMs: Math.round(this.clock.now),
      terms: Math.max(...this.nodes.map(({ durable }) => durable.hardState.term)),
      members: this.invariants.members.counts,
    };
  }

  #failure(cause: Error): SimulationFailure {
    const message = [
      `seed ${this.seed}, event ${this.#events}, ${this.clock.now.toFixed(3)} ms: ${cause.message}`,
      `replay, every event printed: npm run sim -- --core --seed ${this.seed} --trace`,
      `conditions: ${JSON.stringify(this.tuning)}`,
      `newest events:\n${this.trace.tail()}`,
    ].join("\n");
    return new SimulationFailure(message, { cause });
  }
}
