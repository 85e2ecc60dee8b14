import { setAsyncDispose } from "../../lib/asyncDispose.js";
import { performance, sleep } from "../../lib/timers.js";
import type { Raft } from "../../raft/raft.js";

const pollMs = 2;

/** Manages a group of in-process Raft nodes: startup, shutdown, partitions and cleanup. */
export abstract class NodeGroup<Node extends { readonly raft: Raft; stop(): Promise<void> }> {
  /** Calls `close` at the end of an `await using` block. */
  declare readonly [Symbol.asyncDispose]: () => Promise<void>;
  /** Indexed by node ID; null while a node is stopped. */
  protected readonly slots: (Node | null)[];
  /** Timeout for leader election. With a connected quorum, an election completes much sooner. */
  protected readonly maxLeaderMs: number = 30_000;
  protected partition: ReadonlySet<number> = new Set();
  /** The first failure of a node, which explains a missing leader. */
  protected failure: Error | null = null;
  /** The latest start or stop of each node, used to serialize these operations. Never rejects. */
  readonly #changes: Promise<void>[];
  readonly #clients: { close(): unknown }[] = [];
  readonly #cleanups: (() => Promise<void>)[] = [];
  #closed: Promise<void> | null = null;

  static {
    setAsyncDispose(this.prototype, function () {
      return this.close();
    });
  }

  protected constructor(size: number) {
    this.slots = Array.from({ length: size }, () => null);
    this.#changes = this.slots.map(() => Promise.resolve());
  }

  /** Waits for a leader that is confirmed by a quorum, and returns its ID. */
  async leader(): Promise<number> {
    const until = performance.now() + this.maxLeaderMs;
    while (performance.now() < until) {
      for (const [id, node] of this.slots.entries())
        if (node !== null && (await this.isLeader(node))) return id;
      const hasQuorum = 2 * this.slots.filter(Boolean).length > this.slots.length;
      if (!hasQuorum && this.failure !== null) throw this.failure;
      await sleep(pollMs);
    }
    throw new Error("the test cluster has no leader: too many nodes are stopped or partitioned");
  }

  /** Restarts a stopped node with its existing data. */
  start(id: number): Promise<void> {
    return this.#change(id, async () => {
      if (this.#closed !== null) throw new Error("the test cluster is closed");
      if (this.slots[id] !== null) throw new Error(`node ${id} is already running`);
      this.slots[id] = await this.startNode(id);
    });
  }

  /** Stops a node gracefully, like SIGTERM: a leader transfers leadership first. */
  stop(id: number): Promise<void> {
    return this.#change(id, async () => {
      const node = this.slots[id];
      this.slots[id] = null;
      await node?.stop();
    });
  }

  /**
   * Stops a node abruptly: it transfers no leadership, and sends no further Raft message. Its pending writes may or may
   * not take effect. Unlike a power loss, this loses nothing that the node has already written to its files.
   */
  async crash(id: number): Promise<void> {
    this.checkId(id);
    await Promise.all([this.slots[id]?.raft.stop(), this.stop(id)]);
  }

  /**
   * Partitions the given nodes from the rest of the cluster. They stay connected to each other, and clients can still
   * reach every node. A second call replaces the previous partition.
   */
  cutOff(...ids: readonly number[]): void {
    for (const id of ids) this.checkId(id);
    this.partition = new Set(ids);
  }

  /** Heals the partition created by `cutOff`. */
  reconnect(): void {
    this.partition = new Set();
  }

  /** Closes the Clerks, stops all nodes and deletes their data. Idempotent. */
  close(): Promise<void> {
    return (this.#closed ??= this.#close());
  }

  protected abstract startNode(id: number): Promise<Node>;

  /** Whether a quorum confirms the node as leader. */
  protected isLeader({ raft }: Node): Promise<boolean> {
    return new Promise((resolve) => raft.readIndex((index) => resolve(index !== -1)));
  }

  protected isPartitioned(from: number, to: number): boolean {
    return this.partition.has(from) !== this.partition.has(to);
  }

  /** Registers `client` to be closed before the nodes stop. */
  protected closeFirst<T extends { close(): unknown }>(client: T): T {
    this.#clients.push(client);
    return client;
  }

  /** Registers `cleanup` to run after the nodes have stopped. */
  protected defer(cleanup: () => Promise<void>): void {
    this.#cleanups.push(cleanup);
  }

  protected checkId(id: number): void {
    if (this.slots[id] === undefined)
      throw new RangeError(`unknown node ${id}: expected an ID from 0 to ${this.slots.length - 1}`);
  }

  async #close(): Promise<void> {
    await Promise.all(this.#clients.map(async (client) => client.close()));
    await Promise.all(this.#changes);
    // Stop Raft first, so that the leader does not attempt a leadership transfer.
    await Promise.all(this.slots.map(async (node) => node?.raft.stop()));
    await Promise.all(this.slots.map((_, id) => this.stop(id)));
    for (const cleanup of this.#cleanups) await cleanup();
  }

  async #change(id: number, change: () => Promise<void>): Promise<void> {
    this.checkId(id);
    const changed = this.#changes[id]!.then(change);
    this.#changes[id] = changed.catch(() => {});
    return changed;
  }
}
