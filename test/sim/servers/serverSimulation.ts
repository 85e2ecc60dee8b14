import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { maxClockDrift } from "../../../clerk/locks/leases.js";
import { formatAddress } from "../../../lib/address.js";
import { replicated } from "../../../proto/limits.js";
import {
  checkHistory,
  drawVerdict,
  explain,
  HistoryRecorder,
} from "../../linearizability/index.js";
import { firstMembers } from "../../../raft/core/index.js";
import type { KvStateMachine } from "../../../kvserver/state/stateMachine.js";
import { CallRecorder } from "../../linearizability/revisions/callRecorder.js";
import { ChangeLog } from "../../linearizability/revisions/changeLog.js";
import { checkExclusion, fencedSpans } from "../../linearizability/revisions/exclusion.js";
import { checkTransactions } from "../../linearizability/revisions/transactions.js";
import { Invariants } from "../invariants.js";
import { MemberChanges } from "../memberChanges.js";
import type { MemberCounts } from "../memberRules.js";
import { HistoryFloors } from "./historyFloors.js";
import { calmNetwork, SimNetwork } from "../network.js";
import { Prng } from "../../support/prng.js";
import { addressOf, port, SimTcp } from "../sockets/simTcp.js";
import { VirtualNode } from "../sockets/virtualNode.js";
import { Trace } from "../trace.js";
import { VirtualClock } from "../../support/virtualClock.js";
import { ServerFaults } from "./serverFaults.js";
import { calmDisk, drawTuning, type FaultKind, type ServerTuning } from "./serverTuning.js";
import { AccessWork, watchedUser } from "./accessWork.js";
import { EventLoop } from "./eventLoop.js";
import { LockReferee } from "./lockWork.js";
import { Moves } from "./moves.js";
import { Recovery } from "./recovery.js";
import { SimClient } from "./simClient.js";
import { SimServer, type ServerWorld } from "./simServer.js";
import { SteadyLoad } from "./steadyLoad.js";
import type { SimWatcher } from "./simWatcher.js";

/** A watcher notices that its server has crashed when it has heard nothing for 10 or 20 seconds. */
const maxWatcherMs = 60_000;
/** The share of all clients in the slowest link. */
const loadShare = 0.25;
/** Limits the load so that the simulation stays fast. */
const maxLoadBytesPerMs = 500;
const { maxHistoryBytes } = replicated;

/** For all nodes at once: no node has a setting for this limit, because replicas must forget the same. */
function maxSetHistoryBytes(bytes: number): void {
  (replicated as { maxHistoryBytes: number }).maxHistoryBytes = bytes;
}

function offersWatches({ kv }: ServerTuning): boolean {
  return kv.commandCodec !== "boost";
}

export interface ServerRunResult {
  readonly seed: number;
  /** Equal for equal runs. */
  readonly traceHash: string;
  readonly events: number;
  readonly simulatedMs: number;
  readonly operations: number;
  readonly answered: number;
  readonly committed: number;
  /** How often a client got the lock. */
  readonly locked: number;
  /** The number of faults by kind. */
  readonly faults: Readonly<Partial<Record<FaultKind, number>>>;
  readonly members: MemberCounts;
}

/** A run failed. The message holds the seed, the command to replay it, and the newest events. */
export class ServerRunFailure extends Error {
  override readonly name = "ServerRunFailure";
}

export interface ServerSimulationOptions {
  /** Instead of what the seed draws. */
  readonly tuning?: Partial<ServerTuning>;
  /** Writes every event to stderr. */
  readonly printTrace?: boolean;
  /**
   * Only the history of the clients is checked for stale reads. By default the run fails as soon as
   * a server answers with an old value.
   */
  readonly readsGoUnwatched?: boolean;
  /** The folder for the drawing of a history that is not linearizable. */
  readonly drawTo?: string;
}

/**
 * A simulated cluster of whole servers with real Clerks, under conditions that depend on `seed`.
 */
export class ServerSimulation {
  /** All that have ever started. */
  readonly servers: SimServer[] = [];
  readonly tuning: ServerTuning;
  readonly #seed: number;
  readonly #drawTo: string;
  readonly clock = new VirtualClock();
  readonly network: SimNetwork;
  readonly #sockets: VirtualNode | null;
  readonly #prng: Prng;
  readonly #trace: Trace;
  readonly invariants = new Invariants();
  readonly #recorder = new HistoryRecorder({ now: () => this.clock.now });
  readonly #calls: CallRecorder;
  readonly #changes = new ChangeLog();
  readonly #referee: LockReferee;
  readonly clients: readonly SimClient[];
  /** The client of `#access`. */
  readonly #watched: SimClient | null = null;
  readonly #access: AccessWork | null = null;
  readonly #faults: ServerFaults;
  readonly #memberChanges: MemberChanges;
  readonly #moves: Moves;
  readonly #recovery: Recovery;
  readonly #steadyLoad: SteadyLoad;
  readonly #loop: EventLoop;
  readonly #touched = new Set<SimServer>();
  #failure: Error | null = null;

  constructor(seed: number, options: ServerSimulationOptions = {}) {
    const prng = new Prng(seed);
    const tuning = { ...drawTuning(prng.fork()), ...options.tuning };
    const hasUsers = tuning.users && tuning.links === null && offersWatches(tuning);
    const firstClient = Math.max(tuning.nodes, tuning.members.maxIds);
    const places = firstClient + tuning.client.clients + (hasUsers ? 1 : 0);
    this.#seed = seed;
    this.tuning = tuning;
    const networkRepeats = tuning.links === null;
    this.#calls = new CallRecorder(() => this.clock.now, 1 + tuning.maxClockDrift, networkRepeats);
    this.#drawTo = options.drawTo ?? "sim-failures";
    this.#trace = new Trace(options.printTrace);
    this.network = new SimNetwork(this.clock, prng.fork(), places, tuning.network);
    const { links } = tuning;
    this.#sockets =
      links === null
        ? null
        : new VirtualNode(
            this.clock,
            new SimTcp(this.clock, this.network, prng.fork(), places, links),
            prng.fork(),
          );
    this.#loop = new EventLoop(this.clock, this.#sockets, () => this.#lookAtTouched());
    const slowestLink = this.#sockets?.tcp.slowestOf(places) ?? Infinity;
    this.#referee = new LockReferee(tuning.maxClockDrift <= maxClockDrift);
    const world: ServerWorld = {
      clock: this.clock,
      network: this.network,
      sockets: this.#sockets,
      trace: this.#trace,
      invariants: this.invariants,
      floors: new HistoryFloors(),
      tuning,
      server: (id) => this.#server(id),
      members: () => this.#members,
      serverAt: (host) => this.servers.find((server) => server.host === host),
      touched: (server) => this.#touched.add(server),
      clientBytesPerMs:
        Math.min(slowestLink * loadShare, maxLoadBytesPerMs) / tuning.client.clients,
      applied: (machine) => this.#applied(machine),
      calls: this.#calls,
      referee: this.#referee,
      readsAreWatched: options.readsGoUnwatched !== true,
      downMs: () => this.#faults.duration(),
      failed: (error) => {
        this.#failure ??= error;
      },
    };
    const addressesOf = (id: number): readonly string[] =>
      this.#server(id)?.addresses ?? [formatAddress(addressOf(id), port)];
    const ids = Array.from({ length: tuning.nodes }).keys();
    const changes = tuning.members.maxIntervalMs < Infinity;
    const first = firstMembers(Array.from(ids, (id) => ({ id, addresses: addressesOf(id) })));
    for (const { id } of first.members)
      this.servers.push(new SimServer(id, world, prng.fork(), changes ? first : undefined));
    this.clients = Array.from(
      { length: tuning.client.clients },
      (_, at) => new SimClient(firstClient + at, world, this.#recorder, prng.fork()),
    );
    if (hasUsers) {
      const place = places - 1;
      this.#watched = new SimClient(place, world, this.#recorder, prng.fork(), watchedUser);
      this.#access = new AccessWork(world, place, this.#watched, prng.fork());
    }
    this.#faults = new ServerFaults(
      world,
      this.servers,
      this.network,
      prng.fork(),
      tuning.faults,
      this.clients.map((_, at) => firstClient + at),
    );
    // Runs without changes draw the same as before there were any.
    const memberPrng = changes ? prng.fork() : new Prng(seed);
    const cluster = {
      ...world,
      tuning: tuning.members,
      nodes: this.servers,
      addressesOf,
      clientsFind: (left: readonly number[]) => this.#clientsFind(left),
    };
    this.#memberChanges = new MemberChanges(
      {
        ...cluster,
        addNode: (id, told, isNew) => {
          this.servers.push(new SimServer(id, world, memberPrng.fork(), told, { isNew }));
          return this.servers.at(-1)!;
        },
      },
      memberPrng.fork(),
    );
    this.#moves = new Moves(cluster, memberPrng.fork());
    this.#faults.mayLoseDisk = (lost) => this.#memberChanges.mayLoseDisk(lost);
    this.#prng = prng;
    const running = {
      world,
      servers: this.servers,
      clients: this.clients,
      clientsFind: cluster.clientsFind,
      prng,
      runUntil: (deadline: number, isDone: () => boolean) => this.#loop.runUntil(deadline, isDone),
    };
    this.#recovery = new Recovery(running);
    this.#steadyLoad = new SteadyLoad(running, slowestLink);
    this.invariants.watch(this.servers);
  }

  #server(id: number): SimServer | undefined {
    return this.servers.find((server) => server.id === id);
  }

  get #members(): readonly SimServer[] {
    const { members } = this.invariants.members.committed;
    return this.servers.filter(({ id }) => members.some((member) => member.id === id));
  }

  /** Whether each client knows where one of these members is. */
  #clientsFind(ids: readonly number[]): boolean {
    return this.clients.every((client) => client.finds(ids));
  }

  /** For scenarios: runs until `isDone`, but at most for `ms`. Returns whether `isDone`. */
  runFor(ms: number, isDone: () => boolean): Promise<boolean> {
    return this.#loop.runUntil(this.clock.now + ms, isDone);
  }

  /**
   * Runs the cluster with faults and load for a while. Then the faults end, the cluster must
   * recover, and the history of the clients must be linearizable.
   * @throws ServerRunFailure
   */
  async run(): Promise<ServerRunResult> {
    this.begin();
    try {
      for (const client of this.clients) client.start();
      this.#access?.start();
      const watcher = offersWatches(this.tuning) ? this.clients[0]!.watch() : null;
      this.#faults.start();
      this.#scheduleUpdates();
      this.#memberChanges.start();
      this.#moves.start();
      await this.#loop.runUntil(this.tuning.runMs, () => false);
      this.#calmDown();
      if (this.tuning.members.maxIntervalMs < Infinity)
        await this.#recovery.membersMustSettle(() => this.#membersAreComplete);
      await this.#recovery.mustServeAgain();
      if (this.tuning.steady !== null) await this.#steadyLoad.check(this.tuning.steady);
      await this.#recovery.leasesMustEnd();
      if (watcher !== null) await this.#mustSeeAll(watcher);
      this.invariants.checkAll();
      this.checkClients();
    } catch (error) {
      throw this.#described(error as Error);
    } finally {
      await this.end();
    }
    return this.#result();
  }

  /** Starts the servers. Always call `end` afterwards. */
  begin(): void {
    this.#sockets?.install();
    maxSetHistoryBytes(this.tuning.maxHistoryBytes);
    for (const server of this.servers) server.start();
  }

  async end(): Promise<void> {
    const open = new Set(this.#watched === null ? this.clients : [...this.clients, this.#watched]);
    for (const client of open) void client.close().then(() => open.delete(client));
    // A Clerk waits until its leases have ended, which takes time.
    while (open.size > 0 && this.clock.step(Infinity)) await this.#loop.endTurn();
    // Let the clients finish before the real timers and sockets return.
    await this.#loop.endTurn();
    this.#sockets?.uninstall();
    maxSetHistoryBytes(maxHistoryBytes);
  }

  #scheduleUpdates(): void {
    for (const server of this.servers)
      this.clock.after(this.#prng.between(0, this.tuning.runMs), () => server.update());
  }

  #calmDown(): void {
    this.#faults.stop();
    this.network.heal();
    this.network.tuning = calmNetwork;
    for (const client of this.clients) client.stop();
    this.#access?.stop();
    this.#memberChanges.stop();
    this.#moves.stop();
    for (const server of this.servers) {
      server.diskFaults.mend(calmDisk);
      server.resume();
      server.crashAtOperation(0);
      server.update();
      server.start();
    }
  }

  get #membersAreComplete(): boolean {
    this.#memberChanges.startAll();
    return this.#memberChanges.isComplete && this.#moves.areKnown;
  }

  async #mustSeeAll(watcher: SimWatcher): Promise<void> {
    const seesAll = (): boolean => watcher.revision === this.#changes.revision;
    await this.#loop.runUntil(this.clock.now + maxWatcherMs, seesAll);
    watcher.check(this.#changes);
  }

  #applied(machine: KvStateMachine): void {
    this.#access?.applied(machine);
    const before = this.#changes.revision;
    this.#changes.follow(machine);
    for (let revision = before + 1; revision <= this.#changes.revision; revision++) {
      const changes = this.#changes.changesOf(revision);
      for (const client of this.clients) client.changed(changes);
    }
  }

  /** The clients' history is linearizable. */
  checkClients(): void {
    checkTransactions(this.#changes, this.#calls.calls);
    checkExclusion(fencedSpans(this.#referee.writes));
    const verdict = checkHistory(this.#recorder.operations());
    if (verdict.verdict === "legal") return;
    mkdirSync(this.#drawTo, { recursive: true });
    const file = join(this.#drawTo, `seed-${this.#seed}.html`);
    drawVerdict(file, verdict);
    throw new Error(`${verdict.verdict} history: ${explain(verdict)}; drawn in ${file}`);
  }

  #lookAtTouched(): void {
    for (const server of this.#touched) this.invariants.afterStep(server);
    this.#touched.clear();
    if (this.#failure !== null) throw this.#failure;
  }

  #result(): ServerRunResult {
    return {
      seed: this.#seed,
      traceHash: this.#trace.hash,
      events: this.#loop.events,
      simulatedMs: Math.round(this.clock.now),
      operations: this.#recorder.operations().length,
      answered: this.clients.reduce((sum, { answered }) => sum + answered, 0),
      committed: this.invariants.commitIndex,
      locked: this.#referee.turns,
      faults: this.#faults.counts,
      members: this.invariants.members.counts,
    };
  }

  #described(cause: Error): ServerRunFailure {
    const message = [
      `seed ${this.#seed}, event ${this.#loop.events}, ${this.clock.now.toFixed(3)} ms: ${cause.message}`,
      `replay: npm run sim -- --seed ${this.#seed} --trace`,
      `conditions: ${JSON.stringify(this.tuning)}`,
      `newest events:\n${this.#trace.tail()}`,
    ].join("\n");
    return new ServerRunFailure(message, { cause });
  }
}
