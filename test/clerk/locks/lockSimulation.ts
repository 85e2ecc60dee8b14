import { Clerk, type ClerkSettings } from "../../../clerk/index.js";
import { watchRequestCodec } from "../../../proto/keyValueCodecs.js";
import { RpcStatus } from "../../../rpc/api/status.js";
import { VirtualEnvironment } from "../../support/virtualClock.js";
import { FakeNode, type FakeRequest } from "../../support/fakeNode.js";
import { StoreModel } from "../storeModel.js";
import { WatchModel } from "../watchModel.js";
import { whileTimePasses } from "../harness.js";
import { roundTrip } from "../../support/encoding.js";

/** Simulates client processes in virtual time against a model cluster that expires leases as early as allowed. */
export class LockSimulation {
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
  const simulation = new LockSimulation();
  const clients = [simulation.client(), simulation.client(), simulation.client()] as const;
  const [a, b, c] = clients;
  const first = await simulation.wait(a.clerk.lock("x"));
  const second = b.clerk.lock("x");
  await simulation.clock.advance(5);
  const third = c.clerk.lock("x");
  await simulation.clock.advance(5);
  return { context: simulation, clients, first, second, third };
}

/** One process with a Clerk, and its connection to the cluster. */
export class Client {
  readonly clerk: Clerk;
  readonly node: FakeNode;
  readonly process: VirtualEnvironment;
  /** One-way latency of requests and replies. */
  latencyMs = 0;
  readonly watches: WatchModel[] = [];
  readonly #clock: VirtualEnvironment;
  readonly #model: StoreModel;
  #isCut = false;

  constructor(clock: VirtualEnvironment, model: StoreModel, settings: ClerkSettings = {}) {
    this.#clock = clock;
    this.#model = model;
    this.process = new VirtualEnvironment(1, clock.virtualClock);
    this.node = new FakeNode(this.process, "node:1");
    this.node.onRequest = (request) => this.#deliver(request);
    this.node.onWatch = (request) => {
      const watch = new WatchModel(model, roundTrip(watchRequestCodec, request));
      this.watches.push(watch);
      return watch;
    };
    this.clerk = new Clerk([{ host: "node", port: 1 }], {
      connect: () => this.node,
      environment: this.process,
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

  /** Called when the store changes. */
  changed(): void {
    if (this.#isCut) return;
    this.process.run(() => {
      for (const watch of this.watches) watch.changed();
    });
  }

  #deliver(request: FakeRequest): void {
    if (this.#isCut) return;
    this.#clock.setTimer(this.latencyMs, () => {
      const reply = this.#model.execute(request);
      this.#clock.setTimer(this.latencyMs, () => {
        if (this.#isCut) return;
        this.process.run(() => this.#model.reply(request, reply));
      });
    });
  }
}
