import { liveMap, register, type LiveMap } from "../../../clerk/recipes/index.js";
import { getErrorCode } from "../../../lib/errors.js";
import type { Prng } from "../../support/prng.js";
import { sameMembers } from "../memberChanges.js";
import { reliableNetwork } from "../network.js";
import { Servers, type ServerCluster } from "../servers/servers.js";
import {
  drawTuning,
  healthyDisk,
  plainClients,
  type ServerTuning,
} from "../servers/serverTuning.js";
import type { SimServer } from "../servers/simServer.js";
import { AppProcess, disposeAll, virtualizeHost } from "./appProcess.js";
import { patiently, profiles, ttlMs, type Profile, type RecipeContext } from "./context.js";
import { LeaderWork } from "./leaderWork.js";
import { checkProgress } from "./progress.js";
import { QueueWork } from "./queueWork.js";

const maxDataBytes = 64 * 1024;
const maxInstances = 3;
const maxStopMs = 20_000;
/** Enough for many jobs that kill the only instance. */
const maxDrainMs = 200_000;
/** A long wait rereads the wall clock once a minute. */
const maxRecoveryMs = 90_000;
/** Clocks are never far ahead, because a retry that such a clock has scheduled waits for that long. */
const wallErrorsMs = [-3_600_000, -3_000, 0, 3_000, 20_000];

const faults: Record<Profile, readonly string[]> = {
  restarts: ["restart app"],
  outages: ["disconnect app", "crash all"],
  deaths: ["kill app"],
  full: ["fill store", "restart app"],
  clocks: ["set clock", "set clock", "restart app"],
  all: [
    "restart app",
    "disconnect app",
    "kill app",
    "pause app",
    "pause app",
    "fill store",
    "set clock",
    "crash leader",
    "pause leader",
    "split",
    "storm",
  ],
};

interface Instance {
  readonly app: AppProcess;
  readonly tasks: { stop(): Promise<void> }[];
  /** The registered instances. Undefined until this one has started. */
  directory?: LiveMap<string>;
  isStopping?: boolean;
}

/** Simulates full servers, and the instances of an application that uses every recipe. */
export class Recipes extends Servers {
  override readonly replayCommand = "npm run sim -- --recipes";
  override readonly maxEvents = 500_000;
  readonly #cluster: ServerCluster;
  readonly #context: RecipeContext;
  /** Every process that has ever started. */
  readonly #apps: AppProcess[] = [];
  /** The latest instance at each network endpoint. */
  readonly #instances = new Map<number, Instance>();
  /** It is subject only to the faults of the servers and the network. */
  readonly #producer: AppProcess;
  readonly #queue: QueueWork;
  readonly #leaders: LeaderWork;
  #producing = Promise.resolve();
  #endedMs = 0;
  #restoreHost = (): void => {};

  static override readonly drawTuning = (prng: Prng): ServerTuning => {
    const profile = prng.pick([...profiles, "all"] as const);
    return {
      ...drawTuning(prng),
      nodes: profile === "all" ? 3 : 1,
      oldVersionNodes: 0,
      runMs: 30_000,
      raft: { heartbeatMs: 100, minElectionTimeoutMs: 400, maxElectionTimeoutMs: 800 },
      kv: { maxDataBytes },
      segmentBytes: 4 * maxDataBytes,
      network: reliableNetwork,
      disk: healthyDisk,
      maxClockDrift: 0,
      maxTickMs: 0.2,
      faults: {
        maxIntervalMs: prng.pick([3_000, 8_000]),
        maxDurationMs: 3 * ttlMs,
        minStableMs: profile === "outages" ? 2 * ttlMs : 0,
        kinds: faults[profile],
      },
      // These clients stay idle. The processes use their endpoints, and so take part in partitions.
      client: {
        ...plainClients,
        clients: profile === "outages" ? 2 : 1 + prng.int(1, maxInstances),
      },
      newNodesVote: true,
      links: null,
      users: false,
      members: sameMembers,
      steady: null,
    };
  };

  constructor(cluster: ServerCluster) {
    super(cluster);
    const { clock, prng, trace, tuning } = cluster;
    this.#cluster = cluster;
    this.#context = {
      profile: profiles.find((profile) => faults[profile] === tuning.faults.kinds)!,
      clock,
      prng: prng.fork(),
      isHealed: false,
      trace: (...event) => trace.add(clock.now, ...event),
      count: (event, ...details) => {
        cluster.faults.counts[event] = (cluster.faults.counts[event] ?? 0) + 1;
        trace.add(clock.now, event, ...details);
      },
      check: (condition, violation) => void (condition || this.fail(new Error(violation))),
      kill: (app) => this.#kill(app),
    };
    this.#producer = this.#createProcess(this.clientEndpoints[0]!);
    this.#queue = new QueueWork(this.#context, this.#producer);
    this.#leaders = new LeaderWork(this.#context);
  }

  /** The time that `tearDown` takes does not count as simulated. */
  override get counters() {
    return { ...super.counters, simulatedMs: Math.round(this.#endedMs) };
  }

  override setUp(): void {
    super.setUp();
    this.#restoreHost = virtualizeHost(this.#cluster, this.#context.prng.fork());
  }

  override async tearDown(): Promise<void> {
    const cluster = this.#cluster;
    this.#endedMs = cluster.clock.now;
    this.#context.isHealed = true;
    this.#instances.clear();
    await disposeAll(cluster, this.#apps);
    await super.tearDown();
    this.#restoreHost();
  }

  override startLoad(): void {
    for (const endpoint of this.clientEndpoints.slice(1)) this.#start(endpoint);
    this.#producer.spawn(() => (this.#producing = this.#queue.produce()));
    const listApps = () =>
      [...this.#instances].flatMap(([endpoint, { app, isStopping }]) =>
        isStopping || this.#cluster.network.disconnected.has(endpoint) ? [] : [app],
      );
    const [context, observer] = [this.#context, this.#producer];
    observer.spawn(() =>
      checkProgress({ context, observer, queue: this.#queue, leaders: this.#leaders, listApps }),
    );
  }

  override stopLoad(): void {
    this.#context.isHealed = true;
  }

  override injectFault(name: string, server: SimServer): void {
    const { faults: injector, network } = this.#cluster;
    const [endpoint, instance] = injector.prng.pick([...this.#instances]);
    const { app } = instance;
    this.#context.trace(name, app.name);
    switch (name) {
      case "restart app":
        if (instance.directory === undefined || instance.isStopping) return;
        return app.spawn(() => this.#stop(instance).then(() => this.#kill(app)));
      case "kill app":
        return this.#kill(app);
      case "pause app":
        return app.pause(injector.duration());
      case "disconnect app":
        network.disconnected.add(endpoint);
        return injector.later(() => network.disconnected.delete(endpoint));
      case "set clock":
        app.wallErrorMs = injector.prng.pick(wallErrorsMs);
        return;
      case "fill store":
        this.#producer.spawn(() => this.#fillStore());
        return injector.later(() => this.#producer.spawn(() => this.#freeStore()));
      default:
        return super.injectFault(name, server);
    }
  }

  override async checkRecovery(): Promise<void> {
    const cluster = this.#cluster;
    const { clerk } = this.#producer;
    await this.#finish("the producer hangs", maxRecoveryMs, () => this.#producing);
    if (this.#context.profile === "full") {
      await this.#finish("the store can't be filled", maxRecoveryMs, () => this.#fillStore());
      await cluster.runUntilOrFail(
        "jobs don't start in a full store",
        maxDrainMs,
        () => this.#queue.haveAllStarted,
      );
    }
    await this.#finish("the store stays full", maxRecoveryMs, () => this.#freeStore());
    for (const app of this.#apps) app.wallErrorMs = 0;
    await this.#finish("the queue did not drain", maxDrainMs, () => this.#queue.drain());
    const { tickCount } = this.#leaders;
    const goals = {
      "the schedule has stopped": () => this.#leaders.tickCount > tickCount + 1,
      "there is no leader": () => this.#leaders.hasLeader,
      "the live maps don't show the running instances": () => this.#areDirectoriesCurrent(),
    };
    for (const [problem, isReached] of Object.entries(goals))
      await cluster.runUntilOrFail(problem, maxRecoveryMs, isReached);
    await this.#finish("the tasks did not stop", maxRecoveryMs, async () => {
      await Promise.all([...this.#instances.values()].map((instance) => this.#stop(instance)));
      // A process that was killed may still have a lease.
      await this.#producer.sleep(2 * ttlMs);
      for (const keys of [
        clerk.reserved("queues/"),
        clerk.reserved("elections/"),
        clerk.json("apps/"),
      ])
        for await (const { key } of keys.list()) throw new Error(`the key ${key} was left behind`);
    });
  }

  /** Runs the cluster until `task` has finished in the producer's process. */
  async #finish(problem: string, ms: number, task: () => Promise<unknown>): Promise<void> {
    let isDone = false;
    this.#producer.setTimer(0, () =>
      this.#producer.spawn(() => task().then(() => (isDone = true))),
    );
    await this.#cluster.runUntilOrFail(problem, ms, () => isDone);
  }

  #createProcess(endpoint: number): AppProcess {
    const name = `app${this.#apps.length}`;
    const app = new AppProcess(name, this.#cluster, endpoint, this.#context.prng.fork());
    this.#apps.push(app);
    return app;
  }

  #start(endpoint: number): void {
    const app = this.#createProcess(endpoint);
    const instance: Instance = { app, tasks: [] };
    const onError = (error: Error): void =>
      this.#context.trace(app.name, "reports", getErrorCode(error.cause));
    this.#instances.set(endpoint, instance);
    app.spawn(async () => {
      const apps = app.clerk.json<string>("apps/");
      instance.tasks.push(
        this.#queue.startWorker(app, onError),
        ...this.#leaders.start(app, onError),
      );
      instance.tasks.push(await register(apps, app.name, "up", { ttlMs, onError, ...patiently }));
      instance.directory = await liveMap(apps, { onError, ...patiently });
      instance.tasks.push(instance.directory);
    });
  }

  async #stop(instance: Instance): Promise<void> {
    const { app, tasks } = instance;
    instance.isStopping = true;
    const cancel = app.setTimer(maxStopMs, () =>
      this.#context.check(!app.hasRunFor(maxStopMs), `${app.name} did not stop in time`),
    );
    await Promise.all(tasks.map((task) => task.stop()));
    cancel();
  }

  #kill(app: AppProcess): void {
    if (app.isDead) return;
    app.kill();
    this.#context.trace(app.name, "exits");
    this.#cluster.clock.after(this.#context.prng.between(0, ttlMs), () => {
      for (const [endpoint, instance] of this.#instances)
        if (instance.app === app) this.#start(endpoint);
    });
  }

  async #fillStore(): Promise<void> {
    try {
      await this.#producer.clerk.put("filler", "x".repeat(maxDataBytes), patiently);
    } catch (error) {
      if (getErrorCode(error) !== "STORE_FULL") throw error;
    }
  }

  async #freeStore(): Promise<void> {
    await this.#producer.clerk.delete("filler", patiently);
  }

  #areDirectoriesCurrent(): boolean {
    const instances = [...this.#instances.values()];
    return instances.every(
      ({ app, directory, isStopping }) =>
        !app.isDead &&
        !isStopping &&
        directory?.isCurrent &&
        directory.size === instances.length &&
        instances.every((other) => directory.has(other.app.name)),
    );
  }
}
