import { Clerk, type ClerkSettings } from "../../../clerk/index.js";
import type { Timer } from "../../../lib/environment.js";
import { watchRequestCodec } from "../../../proto/keyValueCodecs.js";
import { RpcStatus } from "../../../rpc/api/status.js";
import { VirtualEnvironment } from "../../support/virtualClock.js";
import { FakeNode, received, type FakeRequest } from "../../support/fakeNode.js";
import { StoreModel } from "../storeModel.js";
import { WatchModel } from "../watchModel.js";
import { whileTimePasses } from "../harness.js";

/** Client processes in virtual time that share a model cluster, which expires leases as early as allowed. */
export class World {
  readonly clock = new VirtualEnvironment();
  readonly model = new StoreModel(this.clock);
  readonly #clients: Client[] = [];

  constructor() {
    this.model.onChange = () => {
      for (const client of this.#clients) client.changed();
    };
  }

  client(settings?: ClerkSettings): Client {
    const client = new Client(this.clock, this.model, settings);
    this.#clients.push(client);
    return client;
  }

  /** Advances the clock until `done` returns true. */
  async until(done: () => boolean, maxMs = 100_000): Promise<void> {
    for (let left = maxMs; !done(); left--) {
      if (left === 0) throw new Error(`condition not met within ${maxMs} ms`);
      await this.clock.advance(1);
    }
  }

  /** Advances the clock until `promise` settles. */
  wait<Result>(promise: Promise<Result>): Promise<Result> {
    return whileTimePasses(this.clock, () => promise);
  }
}

/** Creates three clients for the lock "x": the first holds it, and the others wait in order. */
export async function threeForOneLock() {
  const world = new World();
  const clients = [world.client(), world.client(), world.client()] as const;
  const [a, b, c] = clients;
  const first = await world.wait(a.clerk.lock("x"));
  const second = b.clerk.lock("x");
  await world.clock.advance(5);
  const third = c.clerk.lock("x");
  await world.clock.advance(5);
  return { world, clients, first, second, third };
}

/** One process with a Clerk, and its connection to the cluster. */
export class Client {
  readonly clerk: Clerk;
  readonly node: FakeNode;
  /** One-way latency of requests and replies. */
  latencyMs = 0;
  readonly watches: WatchModel[] = [];
  readonly #clock: VirtualEnvironment;
  readonly #model: StoreModel;
  readonly #time: ClientTime;
  #isCut = false;

  constructor(clock: VirtualEnvironment, model: StoreModel, settings: ClerkSettings = {}) {
    this.#clock = clock;
    this.#model = model;
    this.#time = new ClientTime(clock);
    this.node = new FakeNode(this.#time, "node:1");
    this.node.onRequest = (request) => this.#deliver(request);
    this.node.onWatch = (request) => {
      const watch = new WatchModel(model, received(watchRequestCodec, request));
      this.watches.push(watch);
      return watch;
    };
    this.clerk = new Clerk([{ host: "node", port: 1 }], {
      connect: () => this.node,
      environment: this.#time,
      ...settings,
    });
  }

  /** Drops all further requests and replies. */
  cut(): void {
    this.#isCut = true;
  }

  reconnect(): void {
    this.#isCut = false;
    for (const watch of this.watches) watch.fail(RpcStatus.UNAVAILABLE);
  }

  /** Suspends the process, as when a machine sleeps. */
  pause(): void {
    this.#time.paused = [];
  }

  /** Resumes the process, first handling in order whatever arrived during the pause. */
  resume(): void {
    const tasks = this.#time.paused ?? [];
    this.#time.paused = null;
    for (const task of tasks) task();
  }

  /** Called when the store changes. */
  changed(): void {
    if (this.#isCut) return;
    this.#time.run(() => {
      for (const watch of this.watches) watch.changed();
    });
  }

  #deliver(request: FakeRequest): void {
    if (this.#isCut) return;
    this.#clock.setTimer(this.latencyMs, () => {
      const reply = this.#model.execute(request);
      this.#clock.setTimer(this.latencyMs, () => {
        if (this.#isCut) return;
        this.#time.run(() => this.#model.reply(request, reply));
      });
    });
  }
}

/** The clock of one process, whose timers don't fire while it is paused. */
class ClientTime extends VirtualEnvironment {
  paused: (() => void)[] | null = null;
  readonly #clock: VirtualEnvironment;

  constructor(clock: VirtualEnvironment) {
    super();
    this.#clock = clock;
  }

  override now(): number {
    return this.#clock.now();
  }

  override setTimer(ms: number, task: () => void): Timer {
    let isCanceled = false;
    const cancel = this.#clock.setTimer(ms, () => this.run(() => isCanceled || task()));
    return () => {
      isCanceled = true;
      cancel();
    };
  }

  run(task: () => void): void {
    if (this.paused === null) task();
    else this.paused.push(task);
  }
}
