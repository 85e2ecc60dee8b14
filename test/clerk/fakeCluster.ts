import type { Attempt, AttemptDone, AttemptFailure } from "../../clerk/connection/serverNode.js";
import { notLeader } from "../../clerk/connection/serverNode.js";
import { Clerk, type ClerkSettings } from "../../clerk/index.js";
import { mprpc } from "../../proto/index.js";
import { watchRequestCodec } from "../../proto/keyValueCodecs.js";
import { toStatus, type ServerStatus } from "../../proto/nodeStatus.js";
import { RpcStatus } from "../../rpc/status.js";
import { roundTrip } from "../support/encoding.js";
import { FakeNode, type FakeRequest } from "../support/fakeNode.js";
import { StoreModel } from "../support/storeModel.js";
import { VirtualEnvironment } from "../support/virtualClock.js";
import { WatchModel } from "../support/watchModel.js";
import { whileTimePasses, type Harness } from "./harness.js";

type MemberList = mprpc.cluster.v1.MemberList.$Properties;

/** Per-request fault probabilities, from 0 to 1. */
export interface Faults {
  /** Probability of an error, a lost message or a long delay. */
  readonly rate: number;
  /** Probability of a leader change. */
  readonly leaderChange: number;
  /** Probability that all sessions expire. */
  readonly expiry: number;
}

/** Fake nodes in virtual time that share one `StoreModel`. Their addresses have the form `node:PORT`. */
export class FakeCluster {
  readonly clock: VirtualEnvironment;
  model!: StoreModel;
  /** All watch streams so far, in the order in which they were opened. */
  readonly streams: WatchModel[] = [];
  /** If set, requests also have random delays, and followers give random leader hints. */
  faults: Faults | null = null;
  /** The member that executed the latest request. */
  lastServedBy = -1;
  readonly nodes = new Map<number, FakeNode>();
  /** The port of each member. */
  #ports: Readonly<Record<number, number>>;
  #leader: number;
  #index = 1;
  #histories = 0;
  #listRequests = 0;
  readonly #down = new Set<number>();
  /** Membership changes requested from the leader, as JSON. */
  readonly changes: string[] = [];
  /** Member fields that the leader reports in addition to the address. */
  details: Readonly<Record<number, mprpc.cluster.v1.Member.$Properties>> = {};
  /** Broken links, as [from, to] member IDs. */
  brokenLinks: readonly (readonly [number, number])[] = [];
  /** The cluster ID and generation in member lists. Default: none, as in C++-compatible mode. */
  identity: Pick<MemberList, "cluster_id" | "generation"> = {};
  /** The id assigned to the next added node. */
  nextId = 9;
  /** If set, the leader rejects changes with this error. */
  rejection: AttemptFailure | null = null;

  constructor(ports: Readonly<Record<number, number>> = { 0: 1 }, leader = 0, seed = 1) {
    this.clock = new VirtualEnvironment(seed);
    this.#ports = ports;
    this.#leader = leader;
    this.restore();
  }

  /** Replaces the store with an empty one, which resets the revision. */
  restore(): StoreModel {
    this.model = new StoreModel(this.clock);
    this.model.history = Uint8Array.of(++this.#histories);
    this.model.onChange = () => {
      for (const stream of this.streams) stream.changed();
    };
    return this.model;
  }

  /** Returns the number of member list requests since the last call. */
  takeListRequestCount(): number {
    const listRequests = this.#listRequests;
    this.#listRequests = 0;
    return listRequests;
  }

  change(ports: Readonly<Record<number, number>>, leader: number): void {
    this.#ports = ports;
    this.#leader = leader;
    this.#index++;
  }

  /** Makes the node at this port unresponsive. It remains a member. */
  cutOff(port: number): void {
    this.#down.add(port);
  }

  /** Creates a Clerk seeded with the nodes at these ports. */
  clerk(ports: readonly number[], settings: ClerkSettings = {}): Clerk {
    return new Clerk(
      ports.map((port) => ({ host: "node", port })),
      { connect: ({ port }) => this.node(port), environment: this.clock, ...settings },
    );
  }

  /** Creates a Clerk in a process of its own, connected to the node at port 1. */
  client(settings?: ClerkSettings): Client {
    return new Client(this, settings);
  }

  /** Advances the clock until `promise` settles. */
  wait<Result>(promise: Promise<Result>): Promise<Result> {
    return whileTimePasses(this.clock, () => promise);
  }

  watch(request: Parameters<FakeNode["watch"]>[0]): WatchModel {
    const stream = new WatchModel(this.model, roundTrip(watchRequestCodec, request));
    this.streams.push(stream);
    return stream;
  }

  node(port: number): FakeNode {
    const known = this.nodes.get(port);
    if (known !== undefined) return known;
    const node = new FakeNode(this.clock, `node:${port}`);
    node.onRequest = (request) => this.#respond(port, request);
    node.onWatch = (request) => this.watch(request);
    const attempt = <Reply>(done: AttemptDone<Reply>, serve: (id: number) => object): Attempt => {
      this.clock.setTimer(0, () => {
        const id = this.#idAt(port);
        const result =
          id === undefined
            ? { ...unavailable("connection refused", false), reason: "ECONNREFUSED" }
            : serve(id);
        if ("sent" in result) return done(null, result as AttemptFailure);
        node.protocolVersion = node.speaks;
        return done(result as Reply, null);
      });
      return { sent: true, startCancel: () => {} };
    };
    node.call = ({ name }, request, _timeoutMs, done) =>
      attempt(done, (id) => this.#serve(id, name, request));
    node.status = (_timeoutMs, done) => attempt(done, (id) => this.#getStatus(id));
    this.nodes.set(port, node);
    return node;
  }

  #idAt(port: number): number | undefined {
    if (this.#down.has(port)) return undefined;
    const found = Object.entries(this.#ports).find(([, at]) => at === port);
    return found === undefined ? undefined : Number(found[0]);
  }

  #respond(port: number, request: FakeRequest): void {
    const id = this.#idAt(port);
    if (id === undefined) return request.fail(RpcStatus.UNAVAILABLE, "connection refused", false);
    if (this.faults !== null) return this.#respondWithFaults(id, request, this.faults);
    if (id !== this.#leader) return request.reply("ErrWrongLeader", this.#leader + 1);
    this.lastServedBy = id;
    this.model.respond(request);
  }

  #respondWithFaults(id: number, request: FakeRequest, faults: Faults): void {
    const { clock, model } = this;
    const pick = (count: number): number => Math.floor(clock.random() * count);
    const later = (maxMs: number, task: () => void) => clock.setTimer(clock.random() * maxMs, task);
    const reset = (): void => request.fail(RpcStatus.UNAVAILABLE, "connection reset", true);
    const failures = [
      () => request.fail(RpcStatus.UNAVAILABLE, "connection refused", false),
      reset,
      () => request.fail(RpcStatus.INTERNAL, "the handler threw"),
      () => request.fail(RpcStatus.RESOURCE_EXHAUSTED, "too many uncommitted bytes"),
      // The request is executed, and its reply is lost.
      () => {
        model.execute(request);
        reset();
      },
      // The connection breaks, and the request is executed much later.
      () => {
        reset();
        later(5_000, () => model.execute(request));
      },
      // The reply arrives after the attempt has timed out.
      () => later(5_000, () => model.respond(request)),
      () => {},
    ];
    if (clock.random() < faults.leaderChange) this.#leader = pick(this.nodes.size);
    if (clock.random() < faults.expiry) model.expireSessions();
    if (clock.random() < faults.rate) failures[pick(failures.length)]!();
    else if (id === this.#leader) later(20, () => model.respond(request));
    else later(5, () => request.reply("ErrWrongLeader", pick(this.nodes.size + 2) - 1));
  }

  /** Handles a call to the `Cluster` service. */
  #serve(id: number, method: string, request: unknown): AttemptFailure | object {
    if (method === "ListMembers") {
      this.#listRequests++;
      return this.#createMemberList(id);
    }
    if (id !== this.#leader) return notLeader;
    if (this.rejection !== null) return this.rejection;
    this.changes.push(`${method} ${JSON.stringify(request)}`);
    if (method === "RemoveMember") {
      const { [(request as { id: number }).id]: _removed, ...others } = this.#ports;
      this.change(others, this.#leader);
    }
    return method === "AddMember"
      ? { id: this.nextId, members: this.#createMemberList(id) }
      : this.#createMemberList(id);
  }

  #getStatus(id: number): ServerStatus {
    const links = Object.entries(this.#ports).map(([member, port]) => {
      const nodeId = Number(member);
      const isCut = this.brokenLinks.some(([from, to]) => from === id && to === nodeId);
      return { nodeId, problem: isCut || this.#down.has(port) ? "timed out" : "" };
    });
    return toStatus(
      mprpc.maintenance.v1.StatusReply.create({ nodeId: id, links, commitIndex: this.#index }),
    );
  }

  #createMemberList(id: number): MemberList {
    const members = Object.entries(this.#ports).map(([member, port]) => ({
      id: Number(member),
      addresses: [`node:${port}`],
      reachable: this.#idAt(port) !== undefined,
      ...this.details[Number(member)],
    }));
    return {
      reported_by: id,
      leader: this.#leader < 0 ? null : this.#leader,
      index: this.#index,
      members,
      old_voters: [],
      ...this.identity,
    };
  }
}

/** A simulated client process: a Clerk and its cluster connection. */
export class Client {
  readonly clerk: Clerk;
  readonly node: FakeNode;
  readonly process: VirtualEnvironment;
  /** One-way latency of requests and replies. */
  latencyMs = 0;
  readonly #streams: WatchModel[] = [];
  #isCut = false;

  constructor(cluster: FakeCluster, settings: ClerkSettings = {}) {
    const { clock } = cluster;
    const process = (this.process = new VirtualEnvironment(1, clock.virtualClock));
    const node = (this.node = new FakeNode(process, "node:1"));
    const deliver = (task: () => void): void => (this.#isCut ? undefined : process.run(task));
    node.onRequest = (request) => {
      if (this.#isCut) return;
      clock.setTimer(this.latencyMs, () => {
        const reply = cluster.model.execute(request);
        clock.setTimer(this.latencyMs, () => deliver(reply));
      });
    };
    node.onWatch = (request) => {
      const stream = Object.assign(cluster.watch(request), { deliver });
      this.#streams.push(stream);
      return stream;
    };
    this.clerk = cluster.clerk([1], { connect: () => node, environment: process, ...settings });
  }

  /** Drops all further requests and replies. */
  cut(): void {
    this.#isCut = true;
  }

  reconnect(): void {
    this.#isCut = false;
    for (const stream of this.#streams) stream.fail(RpcStatus.UNAVAILABLE);
  }
}

export interface StoreHarness extends Harness, Pick<FakeCluster, "model" | "streams"> {
  readonly cluster: FakeCluster;
}

/** Runs `test` with a Clerk of `nodeCount` nodes while time passes. */
export async function withStore(
  test: (fixture: StoreHarness) => Promise<void>,
  settings: ClerkSettings = {},
  nodeCount = 1,
): Promise<void> {
  const ports = Array.from({ length: nodeCount }, (_, id) => id + 1);
  const cluster = new FakeCluster(Object.fromEntries(ports.entries()));
  const { clock, model, streams } = cluster;
  const nodes = ports.map((port) => cluster.node(port));
  const clerk = cluster.clerk(ports, settings);
  await cluster.wait(test({ cluster, clock, model, streams, nodes, clerk }));
  await clerk.close();
}

/** Creates three clients for the lock "x": the first holds it, and the others wait in order. */
export async function threeForOneLock(cluster: FakeCluster) {
  const clients = [cluster.client(), cluster.client(), cluster.client()] as const;
  const [a, b, c] = clients;
  const first = await cluster.wait(a.clerk.lock("x"));
  const second = b.clerk.lock("x");
  await cluster.clock.advance(5);
  const third = c.clerk.lock("x");
  await cluster.clock.advance(5);
  return { clients, first, second, third };
}

function unavailable(text: string, sent: boolean): AttemptFailure {
  return { status: RpcStatus.UNAVAILABLE, text, sent };
}
