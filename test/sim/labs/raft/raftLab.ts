import type { OutgoingRequest } from "../../../../raft/core/index.js";
import { newAppendEntriesCodec } from "../../../../raft/transport/raftCodec.js";
import { ByteWriter } from "../../../../rpc/protobuf/byteWriter.js";
import { CoreSimulation } from "../../core/coreSimulation.js";
import type { CoreNode } from "../../core/coreNode.js";
import { calm, steadyTuning } from "../../core/coreTuning.js";
import { Prng } from "../../../support/prng.js";
import { lateNetwork, unreliableNetwork } from "../../network.js";

/** A cluster with a connected majority has a leader after this time. */
export const electionMs = 1_000;
/** A proposal is repeated after this time. */
const agreementMs = 2_000;
/** Nodes must agree on a command within this time, including elections. */
const maxAgreementMs = 10_000;
/** Between two attempts to propose one command. */
const retryMs = 50;
/** Between two looks for a leader. */
const lookMs = 100;

export interface RaftLabOptions {
  readonly unreliable?: boolean;
  /** Entries between two snapshots; by default there are none. */
  readonly snapshotEntries?: number;
  /** Entries in one request. */
  readonly maxAppendEntries?: number;
  /** Unanswered requests to one follower. */
  readonly maxInflightAppends?: number;
}

interface Wish {
  readonly command: Uint8Array;
  index: number;
  proposedAt: number;
  isAgreed: boolean;
}

/**
 * The operations of the course's Raft lab, for a `CoreSimulation`: tests disconnect, crash and
 * start servers, propose commands and wait for agreement. All `Invariants` are checked.
 */
export class RaftLab {
  readonly cluster: CoreSimulation;
  readonly prng: Prng;
  readonly meter = new RequestMeter();
  readonly #connected: Set<number>;
  #commands = 0;

  constructor(size: number, seed: number, options: RaftLabOptions = {}) {
    const { unreliable = false, ...limits } = options;
    this.prng = new Prng(seed);
    this.#connected = new Set(Array.from({ length: size }, (_, id) => id));
    this.cluster = new CoreSimulation(seed, {
      onRequest: (out) => this.meter.add(out),
      tuning: {
        ...steadyTuning,
        clusterSize: size,
        node: { ...steadyTuning.node, snapshotEntries: Infinity, trailingEntries: 0, ...limits },
        network: unreliable ? unreliableNetwork : calm.network,
        rpc: { ...steadyTuning.rpc, repeatsReplies: unreliable },
      },
    });
    this.cluster.start();
  }

  get nodes(): readonly CoreNode[] {
    return this.cluster.nodes;
  }

  /** The node that comes `offset` places after `node`; the first one follows the last one. */
  after(node: CoreNode, offset: number): CoreNode {
    return this.nodes[(node.id + offset) % this.nodes.length]!;
  }

  // --- the network

  disconnect(...nodes: readonly CoreNode[]): void {
    for (const { id } of nodes) this.#connected.delete(id);
    this.#block();
  }

  connect(...nodes: readonly CoreNode[]): void {
    for (const { id } of nodes) this.#connected.add(id);
    this.#block();
  }

  isConnected({ id }: CoreNode): boolean {
    return this.#connected.has(id);
  }

  setNetwork(kind: "reliable" | "unreliable" | "late"): void {
    const all = { reliable: calm.network, unreliable: unreliableNetwork, late: lateNetwork };
    this.cluster.network.tuning = all[kind];
  }

  #block(): void {
    const { network } = this.cluster;
    network.heal();
    for (const from of this.nodes)
      for (const to of this.nodes)
        if (from !== to && !(this.isConnected(from) && this.isConnected(to)))
          network.block(from.id, to.id);
  }

  // --- servers and time

  crash(...nodes: readonly CoreNode[]): void {
    for (const node of nodes) node.crash();
  }

  start(...nodes: readonly CoreNode[]): void {
    for (const node of nodes) node.start();
  }

  sleep(ms: number): void {
    this.cluster.runFor(ms);
  }

  until(what: string, isDone: () => boolean, withinMs = maxAgreementMs): void {
    if (!this.cluster.runFor(withinMs, isDone))
      throw new Error(`not within ${withinMs} ms: ${what}`);
  }

  // --- leaders

  /** Waits for a leader among the connected nodes. */
  oneLeader(): CoreNode {
    let leader: CoreNode | undefined;
    const deadline = this.cluster.clock.now + 5 * electionMs;
    while (leader === undefined && this.cluster.clock.now < deadline) {
      this.sleep(lookMs);
      leader = this.#newestLeader();
    }
    if (leader === undefined) throw new Error("no leader");
    return leader;
  }

  /** Throws when a connected node believes that it leads. */
  noLeader(): void {
    const leader = this.#newestLeader();
    if (leader !== undefined) throw new Error(`node ${leader.id} leads without a majority`);
  }

  /** The term of all connected nodes. @throws Error if they differ. */
  oneTerm(): number {
    const terms = new Set(this.reachable().map(({ core }) => core!.term));
    const [term] = terms;
    if (terms.size !== 1 || term === undefined) throw new Error(`terms ${[...terms].join(" ")}`);
    return term;
  }

  /** Up and connected. */
  reachable(): CoreNode[] {
    return this.nodes.filter((node) => node.core !== null && this.isConnected(node));
  }

  #newestLeader(): CoreNode | undefined {
    const leaders = this.reachable().filter(({ core }) => core!.role === "leader");
    return leaders.sort((a, b) => b.core!.term - a.core!.term)[0];
  }

  // --- commands

  /** Returns a new unique command. */
  command(bytes = 8): Uint8Array {
    const command = new Uint8Array(bytes);
    new DataView(command.buffer).setUint32(0, ++this.#commands);
    return command;
  }

  /** Proposes a command at any node. Returns the index, or 0 if the node refused. */
  propose(node: CoreNode, command = this.command()): number {
    const result = node.propose([command]);
    if (result?.outcome !== "accepted") return 0;
    this.cluster.invariants.proposalAccepted(result.lastIndex, result.term, command);
    return result.lastIndex;
  }

  proposeMany(node: CoreNode, count: number): void {
    for (let done = 0; done < count; done++) this.propose(node);
  }

  /** How many servers have applied the entry at `index`. */
  appliedBy(index: number): number {
    return this.nodes.filter(({ core, machine }) => core !== null && machine.index >= index).length;
  }

  /** Whether `command` was committed at `index`. */
  isAt(index: number, command: Uint8Array): boolean {
    const entry = this.cluster.invariants.committedEntry(index);
    return entry !== undefined && Buffer.compare(entry.command, command) === 0;
  }

  /**
   * Waits until `servers` have applied a new command; returns its index.
   * @param kind "once": the first attempt must succeed.
   */
  one(servers: number, kind: "once" | "retry" = "retry", bytes?: number): number {
    return this.all([this.command(bytes)], servers, kind)[0]!;
  }

  /** As `one`, for several commands at the same time. */
  all(
    commands: readonly Uint8Array[],
    servers: number,
    kind: "once" | "retry" = "retry",
  ): number[] {
    const wishes = commands.map((command): Wish => ({
      command,
      index: 0,
      proposedAt: -Infinity,
      isAgreed: false,
    }));
    this.until(`agreement of ${servers} on ${commands.length}`, () => {
      for (const wish of wishes) if (!wish.isAgreed) this.#pursue(wish, servers, kind);
      return wishes.every(({ isAgreed }) => isAgreed);
    });
    return wishes.map(({ index }) => index);
  }

  #pursue(wish: Wish, servers: number, kind: "once" | "retry"): void {
    const { now } = this.cluster.clock;
    if (wish.index === 0) {
      const leader = this.#newestLeader();
      if (leader === undefined || now - wish.proposedAt < retryMs) return;
      wish.index = this.propose(leader, wish.command);
      wish.proposedAt = now;
    } else if (this.appliedBy(wish.index) >= servers && this.isAt(wish.index, wish.command)) {
      wish.isAgreed = true;
    } else if (now - wish.proposedAt >= agreementMs || this.#isLost(wish)) {
      if (kind === "once") throw new Error(`no agreement on ${wish.index} at the first attempt`);
      wish.index = 0;
    }
  }

  /** Another command was committed at the index. */
  #isLost({ index, command }: Wish): boolean {
    return this.cluster.invariants.commitIndex >= index && !this.isAt(index, command);
  }
}

/** Counts the requests between the nodes. */
class RequestMeter {
  requests = 0;
  /** The encoded size of all AppendEntries. */
  bytes = 0;
  readonly #codec = newAppendEntriesCodec();
  readonly #writer = new ByteWriter();

  add({ request }: OutgoingRequest): void {
    this.requests++;
    if (request.type !== "AppendEntries") return;
    this.#writer.reset();
    this.#codec.encode(request, this.#writer);
    this.bytes += this.#writer.view().length;
  }
}
