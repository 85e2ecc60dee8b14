import { Clerk, type ClerkSettings } from "../../../clerk/index.js";
import type { Timer } from "../../../lib/environment.js";
import { watchRequestCodec } from "../../../proto/keyValueCodecs.js";
import { RpcStatus } from "../../../rpc/api/status.js";
import { VirtualEnvironment } from "../../support/virtualClock.js";
import { FakeNode, received, type FakeRequest } from "../../support/fakeNode.js";
import { StoreModel } from "../storeModel.js";
import { WatchModel } from "../watchModel.js";

/** Processes in virtual time that share a cluster, which keeps leases only for as long as it must. */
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

  /** Lets time pass until `done` is true. */
  async until(done: () => boolean, maxMs = 100_000): Promise<void> {
    for (let left = maxMs; !done(); left--) {
      if (left === 0) throw new Error(`nothing happened in ${maxMs} ms`);
      await this.clock.advance(1);
    }
  }

  /** Lets time pass until `promise` has settled. */
  async wait<Result>(promise: Promise<Result>): Promise<Result> {
    let settled = false;
    const done = (): void => void (settled = true);
    promise.then(done, done);
    await this.until(() => settled);
    return promise;
  }
}

/** The lock "x" with three clients: the first holds it, and the others wait for it in this order. */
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
  /** How long a request travels to the cluster, and its reply back. */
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

  /** From now on, requests and replies are lost. */
  cut(): void {
    this.#isCut = true;
  }

  reconnect(): void {
    this.#isCut = false;
    for (const watch of this.watches) watch.fail(RpcStatus.UNAVAILABLE);
  }

  /** The process stands still, as on a machine that sleeps. */
  pause(): void {
    this.#time.paused = [];
  }

  /** What has arrived in the meantime is handled first, in its order. */
  resume(): void {
    const tasks = this.#time.paused ?? [];
    this.#time.paused = null;
    for (const task of tasks) task();
  }

  /** The store has changed. */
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
