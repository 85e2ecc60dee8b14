import { EventEmitter, once } from "node:events";
import { NodeGroup } from "../../embed/testing/nodeGroup.js";
import { realEnvironment } from "../../lib/environment.js";
import { silentLogger, type Logger } from "../../lib/logger.js";
import { ApplyChan } from "../../raft/applyChan.js";
import type { ApplyMsg } from "../../raft/applyMsg.js";
import { firstMembers } from "../../raft/core/index.js";
import type {
  ClusterVersion,
  InstallSnapshot,
  InstallSnapshotReply,
} from "../../raft/core/types.js";
import type { RaftOptions } from "../../raft/options.js";
import { WalPersister } from "../../raft/persister/walPersister.js";
import { Raft } from "../../raft/raft.js";
import type { RaftPeer } from "../../raft/raftPeer.js";
import { eventually, waitTimeoutMs } from "./eventually.js";
import { closeAfterTest } from "./fixtures.js";
import { MemoryDisk } from "./memoryDisk.js";

/** Full Raft drivers with real clocks, in-memory disks and an in-process network. */

export interface RaftNode {
  readonly raft: Raft;
  readonly applyChan: ApplyChan;
  readonly persister: WalPersister;
  /** Applied commands in order, without no-ops. */
  readonly applied: string[];
  lastApplied: number;
  /** Applied cluster version upgrades. */
  readonly raised: ClusterVersion[];
  /** The number of installed snapshots. */
  installed: number;
  failure: Error | null;
  /** Pending requests to the node; they fail when it stops. */
  readonly pendingRequests: Set<() => void>;
  stop(): Promise<void>;
}

export interface Chunk {
  readonly to: number;
  readonly request: InstallSnapshot;
}

/** A leader steps down if its disk stalls for the maximum election timeout, so keep that generous. */
const timing: Partial<RaftOptions> = {
  heartbeatMs: 20,
  minElectionTimeoutMs: 150,
  maxElectionTimeoutMs: 2_000,
};
/** Biases election timeouts toward the low end: 150 to 335 ms. */
const environment = { ...realEnvironment, random: () => Math.random() / 10 };

export class RaftDrivers extends NodeGroup<RaftNode> {
  protected override readonly maxLeaderMs = waitTimeoutMs;
  readonly disks: readonly MemoryDisk[];
  /** Highest cluster version supported by each node's binary. Changes take effect on restart. */
  readonly knownVersions: number[];
  /** Decides whether the reply to a chunk is lost. The sender's call then fails immediately. */
  dropsReply: (chunk: Chunk) => boolean = () => false;
  #chunksMayPass: Promise<void> = Promise.resolve();
  readonly chunks: Chunk[] = [];
  /** The warnings that nodes have logged. */
  readonly warnings: string[] = [];
  /** Overrides members of the logger of the nodes that start later. */
  log: Partial<Logger> = {};
  /** Number of founding members. The other nodes may join later. */
  readonly #founders: number;
  readonly #options: Partial<RaftOptions>;

  constructor(size: number, options: Partial<RaftOptions> = {}, spare = 0) {
    super(size + spare);
    this.#founders = size;
    this.disks = this.slots.map(() => new MemoryDisk());
    this.knownVersions = this.slots.map(() => 1);
    this.#options = { ...timing, ...options };
    // A node can't stop while its disk is stalled.
    this.closeFirst({ close: () => this.disks.forEach((disk) => disk.resume()) });
  }

  async startAll(): Promise<void> {
    await Promise.all(this.slots.slice(0, this.#founders).map((_, id) => this.start(id)));
  }

  /** Like `start`, but returns the node. */
  async launch(id: number): Promise<RaftNode> {
    await this.start(id);
    return this.slots[id]!;
  }

  protected async startNode(id: number): Promise<RaftNode> {
    const persister = await WalPersister.open("/data", {
      nodeId: id,
      // A node with a fresh ID has no lost state, so it may vote immediately.
      newNodeVotes: id >= this.#founders,
      segmentBytes: 65_536,
      maxRecoveredBytes: this.#options.maxTailBytes ?? Infinity,
      fs: this.disks[id]!.mount(),
      spaceCheckMs: 1,
      // A stalled disk must not block the event loop.
      syncPolicy: { shouldSyncInline: () => false, observe: () => {} },
    });
    const node: RaftNode = {
      raft: new Raft({
        options: this.#options,
        environment,
        knownVersion: this.knownVersions[id]!,
        connect: (member) => this.#link(id, member.id),
        ...(id >= this.#founders && { members: firstMembers([]) }),
        log: { ...silentLogger, warn: (_fields, text) => this.warnings.push(text), ...this.log },
      }),
      applyChan: new ApplyChan({ maxApplyEntries: 64, maxApplyBytes: 1 << 20 }),
      persister,
      applied: [],
      lastApplied: 0,
      raised: [],
      installed: 0,
      failure: null,
      pendingRequests: new Set(),
      async stop() {
        await node.raft.stop();
        for (const fail of node.pendingRequests) fail();
        node.applyChan.close();
        await persister.close();
      },
    };
    node.raft.onFailure = (error) => {
      node.failure = error;
    };
    void consume(node);
    const others = id < this.#founders ? this.slots.slice(0, this.#founders) : [];
    const peers = others.map((_, to) => (to === id ? null : this.#link(id, to)));
    node.raft.init(peers, id, persister, node.applyChan);
    this.slots[id] = node;
    for (const other of this.running()) {
      if (other === node) continue;
      other.raft.setSupportedVersion(id, node.raft.knownVersion);
      node.raft.setSupportedVersion(other.raft.id, other.raft.knownVersion);
    }
    return node;
  }

  /** Holds back all chunks until the returned function is called. */
  holdChunks(): () => void {
    const gate = new EventEmitter();
    this.#chunksMayPass = once(gate, "open").then(() => {});
    return () => void gate.emit("open");
  }

  node(id: number): RaftNode {
    return this.slots[id]!;
  }

  running(): RaftNode[] {
    return this.slots.filter((node) => node !== null);
  }

  /** A node outside the partition that considers itself the leader. */
  currentLeader(): RaftNode | undefined {
    return this.running().find(
      (node) => node.raft.getState().isLeader && !this.partition.has(node.raft.id),
    );
  }

  /** Waits for a leader. */
  async leaderNode(): Promise<RaftNode> {
    return this.slots[await this.leader()]!;
  }

  /** Proposes `command` until a leader has applied it, exactly once. */
  async commit(command: string): Promise<void> {
    await eventually(`${command} to be committed`, async () => {
      const leader = this.currentLeader();
      // An earlier leader may have appended the command, so wait until the whole log is applied before retrying.
      if (leader === undefined || leader.lastApplied < leader.raft.status().lastLogIndex)
        return false;
      if (leader.applied.includes(command)) return true;
      const { index, term } = leader.raft.start(Buffer.from(command));
      if (index < 0) return false;
      await eventually(`entry ${index}, or the end of term ${term}`, async () => {
        const now = leader.raft.getState();
        return (
          leader.lastApplied >= index ||
          !now.isLeader ||
          now.term !== term ||
          this.partition.has(leader.raft.id)
        );
      });
      return leader.applied.includes(command);
    });
  }

  #link(from: number, to: number): RaftPeer {
    const deliver = <Reply>(
      run: (raft: Raft, done: (reply: Reply | null) => void) => void,
      done: (reply: Reply | null) => void,
    ): void => {
      // Bind the request to the current incarnation, so that it is not delivered after a restart.
      const target = this.slots[to];
      setImmediate(() => {
        const isCut = this.isPartitioned(from, to);
        if (target?.raft.isRunning !== true || isCut) return done(null);
        const fail = (): void => response(null);
        const response = (reply: Reply | null): void => {
          if (target.pendingRequests.delete(fail))
            setImmediate(done, this.isPartitioned(from, to) ? null : reply);
        };
        target.pendingRequests.add(fail);
        run(target.raft, response);
      });
    };
    return {
      onDown: () => {},
      AppendEntries: (request, done) =>
        deliver((raft, back) => raft.appendEntries(request, back), done),
      RequestVote: (request, done) =>
        deliver((raft, back) => raft.requestVote(request, back), done),
      TimeoutNow: (request, done) => deliver((raft, back) => raft.timeoutNow(request, back), done),
      InstallSnapshot: (request, done) => {
        const chunk = { to, request };
        this.chunks.push(chunk);
        const isLost = this.dropsReply(chunk);
        deliver<InstallSnapshotReply>(
          (raft, back) =>
            void this.#chunksMayPass
              .then(() => raft.installSnapshot(request))
              .then(back, () => back(null)),
          isLost ? () => {} : done,
        );
        if (isLost) setImmediate(done, null);
      },
      close: () => {},
    };
  }
}

/** The state machine is a list of strings; its snapshot is JSON. */
async function consume(node: RaftNode): Promise<void> {
  for await (const message of node.applyChan) await applyMessage(node, message);
}

async function applyMessage(node: RaftNode, message: ApplyMsg): Promise<void> {
  if (message.commandValid) {
    if (message.commandIndex <= node.lastApplied) return;
    if (message.commandIndex !== node.lastApplied + 1)
      throw new Error(`command ${message.commandIndex} after ${node.lastApplied}`);
    if (message.clusterVersion !== undefined) node.raised.push(message.clusterVersion);
    if (message.command.length > 0) node.applied.push(Buffer.from(message.command).toString());
    node.lastApplied = message.commandIndex;
    return;
  }
  if (!node.raft.condInstallSnapshot(message.snapshotTerm, message.snapshotIndex)) return;
  const reader = await message.open();
  const bytes = await reader.read(0, reader.size);
  await reader.close();
  const state = JSON.parse(Buffer.from(bytes).toString()) as string[];
  node.applied.splice(0, node.applied.length, ...state);
  node.lastApplied = reader.meta.index;
  node.installed++;
}

export async function takeSnapshot(node: RaftNode, trailing = 0): Promise<boolean> {
  const state = Buffer.from(JSON.stringify(node.applied));
  return node.raft.snapshot(node.lastApplied, [state], trailing);
}

/** Starts the initial members, for one test. */
export async function startDrivers(
  ...args: ConstructorParameters<typeof RaftDrivers>
): Promise<RaftDrivers> {
  const drivers = closeAfterTest(new RaftDrivers(...args));
  await drivers.startAll();
  return drivers;
}
