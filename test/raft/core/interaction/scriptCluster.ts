import type {
  CoreOptions,
  OutgoingReply,
  OutgoingRequest,
  Reply,
  SnapshotMeta,
} from "../../../../raft/core/index.js";
import {
  createConfiguration,
  coreOptions,
  deliverReply,
  deliverRequest,
  minElectionTimeoutMs,
} from "../harness.js";
import { replyText, requestText, snapshotText } from "./format.js";
import { ScriptNode, type Outlet, type StartingLog } from "./scriptNode.js";

interface Message {
  readonly from: number;
  readonly to: number;
  readonly text: string;
  /** For a reply, the receiver's restart count at the time of the request. The reply is dropped if it has changed. */
  readonly incarnation: number | null;
  arrive(): void;
  /** Called when the message is dropped, to report the failed call to the sender. */
  fail(): void;
}

interface Transfer {
  readonly from: number;
  readonly to: number;
  readonly term: number;
  readonly incarnation: number;
  readonly meta: SnapshotMeta;
}

/** A cluster whose messages are delivered only when the script requests it. */
export class ScriptCluster implements Outlet {
  readonly nodes: ScriptNode[];
  #queue: Message[] = [];
  #replyTokens = 0;
  /** Requests awaiting a reply, by token. */
  readonly #origins = new Map<
    number,
    {
      readonly requester: number;
      readonly incarnation: number;
      take(reply: Reply): void;
      fail(): void;
    }
  >();

  /** @param size the number of initial members. */
  constructor(options: Partial<CoreOptions>, starts: readonly StartingLog[], size: number) {
    const configuration = createConfiguration(size);
    this.nodes = starts.map((start, id) => {
      const own = nodeOptions(id, size, options);
      const members = id < size ? configuration : createConfiguration(0);
      return new ScriptNode(id, members, own, start, this);
    });
    const { knownVersion } = options;
    if (knownVersion === undefined) return;
    for (const { core } of this.nodes)
      for (const { id } of this.nodes) core.setSupportedVersion(id, knownVersion);
  }

  node(id: number): ScriptNode {
    const node = this.nodes[id];
    if (node === undefined) throw new Error(`there is no node ${id}`);
    return node;
  }

  request(from: number, out: OutgoingRequest): string {
    const text = `${from}->${out.to} ${requestText(out)}`;
    const sender = this.node(from);
    const { incarnation } = sender;
    this.#push({
      from,
      to: out.to,
      text,
      incarnation: null,
      arrive: () => this.#deliverRequest(from, incarnation, out),
      fail: () => this.#callFailed(from, incarnation, out),
    });
    return text;
  }

  #callFailed(requester: number, incarnation: number, out: OutgoingRequest): void {
    const { core, incarnation: now } = this.node(requester);
    if (now === incarnation) deliverReply(core, out, null);
  }

  #deliverRequest(requester: number, incarnation: number, out: OutgoingRequest): void {
    const token = ++this.#replyTokens;
    const { core } = this.node(out.to);
    const sender = this.node(requester);
    this.#origins.set(token, {
      requester,
      incarnation,
      take: (reply) => deliverReply(sender.core, out, reply),
      fail: () => this.#callFailed(requester, incarnation, out),
    });
    deliverRequest(core, out.request, token);
  }

  reply(from: number, { replyTo, reply }: OutgoingReply): string {
    const origin = this.#origins.get(replyTo);
    if (origin === undefined) throw new Error(`reply without a request: ${replyText(reply)}`);
    this.#origins.delete(replyTo);
    const text = `${from}->${origin.requester} ${replyText(reply)}`;
    const { requester: to, incarnation, fail } = origin;
    this.#push({ from, to, text, incarnation, arrive: () => origin.take(reply), fail });
    return text;
  }

  snapshot(from: number, to: number, term: number, meta: SnapshotMeta): string {
    const text = `${from}->${to} ${snapshotText(term, meta)}`;
    const sender = this.node(from);
    const { incarnation } = sender;
    const transfer = { from, to, term, incarnation, meta };
    this.#push({
      from,
      to,
      text,
      incarnation: null,
      arrive: () =>
        this.node(to).receive(from, term, meta, (taken) => this.#snapshotReply(transfer, taken)),
      fail: () => {
        if (sender.incarnation === incarnation) sender.core.snapshotSent(to, term, meta, false);
      },
    });
    return text;
  }

  #snapshotReply({ from, to, term, incarnation, meta }: Transfer, taken: boolean): string {
    const { core } = this.node(from);
    const replyTerm = this.node(to).core.term;
    const text = `${to}->${from} InstallSnapshotReply term ${replyTerm} ${taken ? "accepted" : "rejected"}`;
    this.#push({
      from: to,
      to: from,
      text,
      incarnation,
      arrive: () => {
        core.snapshotProgressed(to, term, replyTerm);
        core.snapshotSent(to, term, meta, taken);
      },
      fail: () => core.snapshotSent(to, term, meta, false),
    });
    return text;
  }

  #push(message: Message): void {
    this.#queue.push(message);
  }

  /** In-flight messages, oldest first. */
  get underWay(): string[] {
    return this.#queue.map(({ text }) => text);
  }

  /** Dequeues up to `count` messages on the link `from` -> `to`. */
  take(from: number, to: number, count: number): Message[] {
    const taken: Message[] = [];
    this.#queue = this.#queue.filter((message) => {
      const wanted = message.from === from && message.to === to && taken.length < count;
      if (wanted) taken.push(message);
      return !wanted;
    });
    return taken;
  }

  deliver(message: Message): string {
    const receiver = this.node(message.to);
    if (message.incarnation !== null && message.incarnation !== receiver.incarnation)
      return `${message.text} (for an earlier process)`;
    message.arrive();
    return message.text;
  }

  drop(message: Message): string {
    message.fail();
    return `${message.text} is lost`;
  }

  /** Processes the saves and messages of the nodes `ids` until they are idle. */
  stabilize(ids: readonly number[]): string[] {
    const lines: string[] = [];
    for (let rounds = 0; rounds < 200; rounds++) {
      const before = lines.length;
      for (const id of ids) lines.push(...this.#settle(this.node(id)));
      for (const message of this.#queue.filter(
        ({ from, to }) => ids.includes(from) && ids.includes(to),
      ))
        this.#deliverQueued(message);
      if (lines.length === before && !ids.some((id) => this.node(id).hasWork)) return lines;
    }
    throw new Error("the cluster does not stabilize");
  }

  /**
   * Lets the previous leader time out, then elects `id` with votes from `voters`. No other messages are delivered, and the
   * new leader has sent nothing yet.
   */
  elect(id: number, voters: readonly number[]): void {
    const candidate = this.node(id);
    if (isLeader(candidate)) throw new Error(`${id} is already the leader`);
    for (const voter of voters) this.node(voter).elapse(minElectionTimeoutMs);
    for (let attempts = 0; attempts < 10 && !isLeader(candidate); attempts++) {
      candidate.elapse(Math.max(0, candidate.core.nextDeadline - candidate.now));
      this.#canvass(candidate, voters);
    }
    if (!isLeader(candidate)) throw new Error(`${id} is not elected`);
  }

  #canvass(candidate: ScriptNode, voters: readonly number[]): void {
    const { id } = candidate;
    for (let rounds = 0; rounds < 2 && !isLeader(candidate); rounds++) {
      this.#settle(candidate);
      for (const voter of voters) {
        for (const message of this.#queue.filter(
          (one) => isVote(one) && one.from === id && one.to === voter,
        ))
          this.#deliverQueued(message);
        this.#settle(this.node(voter));
        for (const message of this.#queue.filter(
          (one) => isVote(one) && one.from === voter && one.to === id,
        ))
          if (!isLeader(candidate)) this.#deliverQueued(message);
      }
    }
    // Drop the vote requests to the remaining nodes.
    this.#queue = this.#queue.filter((one) => !isVote(one) || (one.from !== id && one.to !== id));
  }

  #settle(node: ScriptNode): string[] {
    const lines: string[] = [];
    while (node.hasWork) lines.push(...node.ready(), ...node.persist());
    return lines;
  }

  #deliverQueued(message: Message): void {
    this.#queue.splice(this.#queue.indexOf(message), 1);
    this.deliver(message);
  }
}

function isVote({ text }: Message): boolean {
  return /PreVote|RequestVote/.test(text);
}

function isLeader({ core }: ScriptNode): boolean {
  return core.role === "leader";
}

/** Gives each node a distinct, fixed election timeout so that script output is deterministic. */
function nodeOptions(id: number, clusterSize: number, options: Partial<CoreOptions>): CoreOptions {
  return { ...coreOptions, random: () => ((id + 1) / (clusterSize + 1)) % 1, ...options };
}
