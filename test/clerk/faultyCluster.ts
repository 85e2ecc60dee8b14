import { RpcStatus } from "../../rpc/api/status.js";
import { ExactlyOnceModel } from "../support/exactlyOnceModel.js";
import { type FakeNode, type FakeRequest } from "../support/fakeNode.js";
import type { VirtualEnvironment } from "../support/virtualClock.js";

/** Per-request fault probabilities, from 0 to 1. */
export interface Faults {
  /** Probability of a request fault. */
  readonly rate: number;
  /** Probability of a leader change. */
  readonly leaderChange: number;
  /** Probability that all sessions expire. */
  readonly expiry: number;
}

/** Fake nodes that share one deduplication state and inject delays, errors, duplicates and lost replies. */
export class FaultyCluster {
  readonly model = new ExactlyOnceModel();
  /** Number of duplicate writes received. */
  duplicates = 0;
  readonly #executed = new Set<string>();
  readonly #clock: VirtualEnvironment;
  readonly #nodes: readonly FakeNode[];
  readonly #faults: Faults;
  #leader = 0;

  constructor(clock: VirtualEnvironment, nodes: readonly FakeNode[], faults: Faults) {
    this.#clock = clock;
    this.#nodes = nodes;
    this.#faults = faults;
    nodes.forEach((node, id) => {
      node.onRequest = (request) => this.#serve(id, request);
    });
  }

  #serve(id: number, request: FakeRequest): void {
    if (this.#chance(this.#faults.leaderChange)) this.#leader = this.#pick(this.#nodes.length);
    if (this.#chance(this.#faults.expiry)) this.model.expireAll();
    if (this.#chance(this.#faults.rate)) return this.#misbehave(request);
    if (id === this.#leader) return this.#later(20, () => this.#respond(request));
    const hint = this.#pick(this.#nodes.length + 2) - 1;
    this.#later(5, () => request.reply("ErrWrongLeader", hint));
  }

  #misbehave(request: FakeRequest): void {
    const faults = [
      () => request.fail(RpcStatus.UNAVAILABLE, "connection refused", false),
      () => request.fail(RpcStatus.UNAVAILABLE, "connection reset", true),
      () => request.fail(RpcStatus.INTERNAL, "the handler threw"),
      () => request.fail(RpcStatus.RESOURCE_EXHAUSTED, "too many uncommitted bytes"),
      // The request is executed, and its reply is lost.
      () => {
        this.#execute(request);
        request.fail(RpcStatus.UNAVAILABLE, "connection reset", true);
      },
      // The connection breaks, and the request is executed much later.
      () => {
        request.fail(RpcStatus.UNAVAILABLE, "connection reset", true);
        this.#later(5_000, () => this.#execute(request));
      },
      // The reply arrives after the attempt has timed out.
      () => this.#later(5_000, () => this.#respond(request)),
      () => {},
    ];
    faults[this.#pick(faults.length)]!();
  }

  #respond(request: FakeRequest): void {
    request.reply(this.#execute(request), 0, this.model.data.get(request.key));
  }

  #execute(request: FakeRequest): string {
    if (request.put !== null) {
      const id = `${request.clientId} ${request.put.RequestId}`;
      if (this.#executed.has(id)) this.duplicates++;
      this.#executed.add(id);
      return this.model.apply(request.put);
    }
    if (request.method === "OpenSession") this.model.open(request.clientId);
    if (request.read !== null && !this.model.data.has(request.key)) return "ErrNoKey";
    return "OK";
  }

  #later(maxMs: number, task: () => void): void {
    this.#clock.setTimer(this.#clock.random() * maxMs, task);
  }

  #chance(probability: number): boolean {
    return this.#clock.random() < probability;
  }

  #pick(count: number): number {
    return Math.floor(this.#clock.random() * count);
  }
}
