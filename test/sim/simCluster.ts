import { Prng } from "../support/prng.js";
import { VirtualClock } from "../support/virtualClock.js";
import { Faults } from "./faults.js";
import { Invariants } from "./invariants.js";
import { MemberChanges } from "./memberChanges.js";
import type { MemberCounts } from "./memberRules.js";
import { reliableNetwork, SimNetwork } from "./network.js";
import type { ClusterTuning, NodeKind, SimNode } from "./nodeKind.js";
import { Trace } from "./trace.js";

/** Maximum number of network endpoints, counting both nodes and clients. */
const maxEndpoints = 64;
/** An asynchronous run yields to the real event loop after this many events. */
const eventsPerYield = 64;
/** References to the real functions, which `VirtualNode` replaces during a run. */
const realSetImmediate = setImmediate;
const realNextTick = process.nextTick;
const resolved = Promise.resolve();

export interface RunResult {
  readonly seed: number;
  /** Fingerprint of all events, used to verify determinism. */
  readonly traceHash: string;
  readonly events: number;
  readonly simulatedMs: number;
  readonly committed: number;
  /** Number of injected faults, by kind. */
  readonly faults: Readonly<Record<string, number>>;
  readonly members: MemberCounts;
}

/**
 * A deterministic cluster simulation in virtual time. `Invariants` are checked after every event, and unspecified
 * options are derived from the seed. Call `run` for random fault injection, or `start` to script a scenario.
 */
export class SimCluster<
  Node extends SimNode = SimNode,
  Tuning extends ClusterTuning = ClusterTuning,
  Kind extends NodeKind<Node> = NodeKind<Node>,
> {
  readonly seed: number;
  readonly tuning: Tuning;
  readonly kind: Kind;
  /** All nodes ever created, including removed members. */
  readonly nodes: Node[] = [];
  readonly clock = new VirtualClock();
  readonly network: SimNetwork;
  readonly trace: Trace;
  readonly invariants = new Invariants();
  readonly faults: Faults;
  readonly memberChanges: MemberChanges;
  readonly prng: Prng;
  /** Separate random stream for operators and scenarios, so that they don't affect the rest of the run. */
  readonly operatorPrng: Prng;
  #events = 0;

  /** @param kind `Cores` or `Servers`. */
  constructor(
    kind: { drawTuning(prng: Prng): Tuning; new (cluster: SimCluster<Node, Tuning, Kind>): Kind },
    seed: number,
    options: NoInfer<Partial<Tuning>> = {},
  ) {
    const prng = new Prng(seed);
    this.seed = seed;
    this.prng = prng;
    this.tuning = { ...kind.drawTuning(prng.fork()), ...options };
    this.trace = new Trace(this.tuning.printTrace);
    this.network = new SimNetwork(this.clock, prng.fork(), maxEndpoints, this.tuning.network);
    this.kind = new kind(this);
    this.faults = new Faults(this, prng.fork());
    this.operatorPrng = this.hasMemberChanges ? prng.fork() : new Prng(seed);
    const changePrng = this.hasMemberChanges ? this.operatorPrng.fork() : this.operatorPrng;
    this.memberChanges = new MemberChanges(this, changePrng);
    this.invariants.watch(this.nodes);
  }

  get hasMemberChanges(): boolean {
    return this.tuning.members.maxIntervalMs < Infinity;
  }

  /** Undefined for a member whose node has never started. */
  node(id: number): Node | undefined {
    return this.nodes.find((node) => node.id === id);
  }

  /** The nodes of the committed members. */
  get members(): Node[] {
    const { members } = this.invariants.members.committed;
    return this.nodes.filter(({ id }) => members.some((member) => member.id === id));
  }

  /** The nodes that are up and were not disconnected. */
  get reachable(): Node[] {
    return this.nodes.filter(({ id, core }) => core !== null && !this.network.disconnected.has(id));
  }

  /** The reachable leader with the highest term. */
  get leader(): Node | undefined {
    const leaders = this.reachable.filter(({ core }) => core!.role === "leader");
    return leaders.sort((a, b) => b.core!.term - a.core!.term)[0];
  }

  // --- scenarios

  /** Starts all nodes. The caller must call the node kind's `tearDown`, if any, afterward. */
  start(): void {
    this.kind.setUp?.();
    this.restart(...this.nodes);
  }

  crash(...nodes: readonly Node[]): void {
    for (const node of nodes) node.crash();
  }

  /** Restarts the given nodes. Nodes that are already running are unaffected. */
  restart(...nodes: readonly Node[]): void {
    for (const node of nodes) node.start();
  }

  disconnect(...nodes: readonly Node[]): void {
    for (const { id } of nodes) this.network.disconnected.add(id);
  }

  connect(...nodes: readonly Node[]): void {
    for (const { id } of nodes) this.network.disconnected.delete(id);
  }

  /** Replaces the current partition: `group` is cut off from the other nodes, but not from clients. */
  partition(group: readonly Node[]): void {
    this.network.heal();
    for (const from of this.nodes)
      for (const to of this.nodes)
        if (group.includes(from) !== group.includes(to)) this.network.block(from.id, to.id);
  }

  // --- time

  /** Runs until `isDone` or for at most `ms`, and returns the result of `isDone`. Incompatible with `asyncHooks`. */
  runFor(ms: number, isDone = (): boolean => false): boolean {
    const deadline = this.clock.now + ms;
    while (!isDone()) if (!this.#step(deadline)) return isDone();
    return true;
  }

  /** Like `runFor`, but also supports `asyncHooks`. */
  runForAsync(ms: number, isDone = (): boolean => false): Promise<boolean> {
    const { asyncHooks } = this.kind;
    const deadline = this.clock.now + ms;
    return new Promise((resolve, reject) => {
      if (asyncHooks === undefined) return resolve(this.runFor(ms, isDone));
      const next = (): void => {
        try {
          asyncHooks.check();
          if (isDone()) resolve(true);
          else if (!this.#step(deadline)) resolve(isDone());
          // Yield to the real event loop periodically so that immediates can run. Yielding after every event would be
          // much slower.
          else if (this.#events % eventsPerYield === 0) realSetImmediate(() => this.settle(next));
          else this.settle(next);
        } catch (error) {
          reject(error);
        }
      };
      next();
    });
  }

  /** Runs until `isDone` returns true. @throws Error after `ms`, with `problem` and the state of all nodes. */
  async runUntilOrFail(problem: string, ms: number, isDone: () => boolean): Promise<void> {
    if (!(await this.runForAsync(ms, isDone))) throw new Error(`${problem}: ${this.#describe()}`);
  }

  /** For code that runs inside the simulation: resolves after `ms` of virtual time. */
  sleep(ms: number): Promise<void> {
    return new Promise((resolve) => void this.clock.after(ms, resolve));
  }

  /** Calls `next` once all microtasks and I/O callbacks triggered by the last event have run. */
  settle(next: () => void): void {
    const flush = (): void => (this.kind.asyncHooks?.flush() === true ? this.settle(next) : next());
    // Schedule from a microtask, because recursive `nextTick` calls would starve the microtask queue.
    void resolved.then(() => realNextTick(flush));
  }

  #step(deadline: number): boolean {
    if (!this.clock.step(deadline)) return false;
    const { maxEvents } = this.kind;
    if (++this.#events > maxEvents) throw new Error(`more than ${maxEvents} events`);
    return true;
  }

  // --- random faults

  /**
   * Runs with faults, load, upgrades and membership changes. Then the faults end, and the cluster
   * must recover.
   * @throws Error with the seed, the command to replay it, and the latest events.
   */
  async run(): Promise<RunResult & Kind["counters"]> {
    const { kind, nodes, clock, tuning, invariants } = this;
    try {
      this.start();
      kind.startLoad();
      this.faults.start();
      for (const node of nodes)
        clock.after(this.prng.between(0, tuning.runMs), () => node.update());
      this.memberChanges.start();
      await this.runForAsync(tuning.runMs);
      invariants.checkAll();
      this.#stopFaults();
      await kind.checkRecovery();
      invariants.checkAll();
    } catch (error) {
      throw this.#toFailure(error as Error);
    } finally {
      await kind.tearDown?.();
    }
    return {
      seed: this.seed,
      traceHash: this.trace.hash,
      events: this.#events,
      simulatedMs: Math.round(clock.now),
      committed: invariants.commitIndex,
      faults: this.faults.counts,
      members: invariants.members.counts,
      ...kind.counters,
    };
  }

  #stopFaults(): void {
    this.faults.stop();
    this.memberChanges.stop();
    this.network.heal();
    this.network.tuning = reliableNetwork;
    this.kind.stopLoad();
    for (const node of this.nodes) {
      node.resume();
      node.update();
      node.start();
    }
  }

  #describe(): string {
    const nodes = this.nodes.map(({ id, core, lastApplied, isJoining }) => {
      if (core === null) return `${id} down`;
      const { version } = core.log.versions.at(core.log.commitIndex);
      const role = isJoining ? "joining" : core.role;
      return `${id} ${role} in term ${core.term}, version ${version}, last ${core.log.lastIndex}, applied ${lastApplied}`;
    });
    const { commitIndex, members } = this.invariants;
    return `committed ${commitIndex}, members ${JSON.stringify(members.committed)}; ${nodes.join("; ")}`;
  }

  #toFailure(cause: Error): Error {
    const message = [
      `seed ${this.seed}, event ${this.#events}, ${this.clock.now.toFixed(3)} ms: ${cause.message}`,
      `replay: ${this.kind.replayCommand} --seed ${this.seed} --trace`,
      `options: ${JSON.stringify(this.tuning)}`,
      `latest events:\n${this.trace.tail()}`,
    ];
    return new Error(message.join("\n"), { cause });
  }
}
