import { expiredLeases, getLogTime } from "../../../kvserver/op/entries.js";
import { LeaseExpiry } from "../../../kvserver/service/expiry.js";
import { KeepAlives } from "../../../kvserver/service/keepAlives.js";
import { LogClock } from "../../../kvserver/service/logClock.js";
import { LeaseTable } from "../../../kvserver/state/leases.js";
import type { KeepAliveReply } from "../../../proto/keyValue.js";
import type { StartResult } from "../../../raft/raftConfig.js";
import { ModelStore } from "../../support/modelStore.js";
import { VirtualClock, VirtualEnvironment } from "../../support/virtualClock.js";

export const bytes = (text: string): Buffer => Buffer.from(text);

interface Entry {
  readonly term: number;
  readonly timeMs: number;
  readonly apply: (node: LeaseNode, timeMs: number) => void;
}

/**
 * Runs the replicated state and the leader's lease logic on several nodes in virtual time. Raft is modeled: an entry
 * commits after `commitMs` unless the leader is replaced first.
 */
export class LeaseCluster {
  readonly clock = new VirtualClock();
  readonly nodes: LeaseNode[];
  readonly log: Entry[] = [];
  term = 0;
  commitMs = 2;
  /** Round-trip time of a quorum confirmation. */
  roundMs = 1;
  committed = 0;
  #leader = -1;

  constructor(size = 1, maxExpiredKeysPerEntry?: number) {
    this.nodes = Array.from({ length: size }, () => new LeaseNode(this, maxExpiredKeysPerEntry));
    this.elect(0);
  }

  get leader(): LeaseNode {
    return this.nodes[this.#leader]!;
  }

  /** Elects node `id`. An isolated former leader is not notified. */
  elect(id: number): void {
    const old = this.nodes[this.#leader];
    this.#leader = id;
    this.term++;
    this.log.length = this.committed;
    if (old !== undefined && !old.isIsolated) old.isLeader(false);
    this.leader.isLeader(true);
  }

  /** Appends an entry and returns its index. */
  append(entry: Entry): number {
    this.log.push(entry);
    const index = this.log.length;
    this.clock.after(this.commitMs, () => {
      if (this.log[index - 1] !== entry) return;
      this.committed = Math.max(this.committed, index);
      for (const node of this.nodes) node.committed();
    });
    return index;
  }

  /** Appends a client command. */
  write(apply: Entry["apply"]): void {
    this.append({ term: this.term, timeMs: this.leader.logClock.timeMs, apply });
  }

  grant(id: string, ttlMs: number, ...keys: string[]): void {
    this.write(({ leases, data }, timeMs) => {
      const lease = leases.grant(bytes(id), ttlMs, timeMs);
      for (const key of keys) data.put(bytes(key), bytes("value"), lease);
    });
  }

  putFor(key: string, ttlMs: number): void {
    this.write(({ leases, data }, timeMs) =>
      data.put(bytes(key), bytes("value"), leases.createPrivate(ttlMs, timeMs)),
    );
  }

  advance(ms: number): void {
    const end = this.clock.now + ms;
    while (this.clock.step(end));
  }

  /** Returns the time until `holds` is true, polling every `stepMs`. */
  timeUntil(holds: () => boolean, stepMs = 10): number {
    const start = this.clock.now;
    while (!holds()) {
      if (this.clock.now - start > 3_600_000) throw new Error("condition not met within an hour");
      this.advance(stepMs);
    }
    return this.clock.now - start;
  }
}

export class LeaseNode {
  readonly leases: LeaseTable;
  readonly data: ModelStore;
  readonly logClock: LogClock;
  readonly process: VirtualEnvironment;
  isIsolated = false;
  /** If true, the node rejects all writes, as with a full disk. */
  isFull = false;
  proposals = 0;
  lastApplied = 0;
  logTimeMs = 0;
  readonly #cluster: LeaseCluster;
  readonly #expiry: LeaseExpiry;
  readonly #keepAlives: KeepAlives;
  #waiting: { index: number; serve: () => void }[] = [];
  #term = 0;
  #isLeader = false;

  constructor(cluster: LeaseCluster, maxExpiredKeysPerEntry?: number) {
    this.#cluster = cluster;
    this.leases = new LeaseTable(maxExpiredKeysPerEntry);
    this.data = new ModelStore(this.leases);
    this.data.enableRevisions();
    this.logClock = new LogClock(() => cluster.clock.now);
    this.process = new VirtualEnvironment(1, cluster.clock);
    const setTimer = (ms: number, task: () => void) => this.process.setTimer(ms, task);
    const environment = {
      now: () => cluster.clock.now,
      random: () => 0,
      setTimer,
      schedule: (task: () => void) => void setTimer(0, task),
    };
    const raft = {
      start: (command: Uint8Array) => this.#start(command),
      status: () => ({ lastLogIndex: cluster.log.length }) as never,
      readIndex: (done: (index: number) => void) => this.#readIndex(done),
      leaseRead: () => null,
      leaseHolds: () => false,
      leaderHint: 0,
    };
    const state = { machine: this, lastApplied: 0 };
    Object.defineProperty(state, "lastApplied", { get: () => this.lastApplied });
    this.#expiry = new LeaseExpiry({ raft, environment, clock: this.logClock, state });
    const whenApplied = (index: number, serve: () => void) => this.#whenApplied(index, serve);
    this.#keepAlives = new KeepAlives({
      raft,
      environment,
      expiry: this.#expiry,
      state: { whenApplied },
    });
  }

  isLeader(isLeader: boolean): void {
    this.process.run(() => {
      this.#isLeader = isLeader;
      this.#term = this.#cluster.term;
      if (!isLeader) return this.#expiry.roleChanged(false);
      this.logClock.lead(this.logTimeMs);
      this.#cluster.append({ term: this.#term, timeMs: 0, apply: () => {} });
      this.#expiry.roleChanged(true);
    });
  }

  /** Sends a KeepAlive. The reply is asynchronous and may never arrive. */
  keepAlive(id: string, done: (reply: KeepAliveReply) => void): void {
    this.process.run(() => this.#keepAlives.call({ leases: [bytes(id)], queryOnly: false }, done));
  }

  /** Like `keepAlive`, but with leadership already confirmed. Returns the remaining TTL. */
  renewNow(id: string): number {
    return this.#expiry.renew([bytes(id)])![0]!;
  }

  has(key: string): boolean {
    return this.data.peek(bytes(key)) !== undefined;
  }

  /** All changes so far, with their revisions. */
  get history(): string[] {
    const changes = this.data.changes(1);
    const texts: string[] = [];
    for (let change = changes.next(); change; change = changes.next())
      texts.push(`${change.now.modRevision} ${String(change.now.key)} ${change.now.version}`);
    return texts;
  }

  committed(): void {
    if (!this.isIsolated) this.process.run(() => this.#apply());
  }

  #apply(): void {
    while (this.lastApplied < this.#cluster.committed) {
      const entry = this.#cluster.log[this.lastApplied]!;
      this.logTimeMs = Math.max(this.logTimeMs, entry.timeMs);
      entry.apply(this, this.logTimeMs);
      this.data.commit();
      this.lastApplied++;
      this.#applied();
    }
  }

  #applied(): void {
    const ready = this.#waiting.filter(({ index }) => index <= this.lastApplied);
    this.#waiting = this.#waiting.filter(({ index }) => index > this.lastApplied);
    for (const { serve } of ready) serve();
    this.logClock.reached(this.logTimeMs);
    this.#expiry.applied();
  }

  #whenApplied(index: number, serve: () => void): void {
    if (index <= this.lastApplied) serve();
    else this.#waiting.push({ index, serve });
  }

  #start(command: Uint8Array): StartResult {
    this.proposals++;
    const rejected = { index: -1, term: this.#term, isLeader: this.#isLeader, rejection: null };
    if (!this.#isLeader || this.isFull) return rejected;
    const leases = expiredLeases(command);
    const apply: Entry["apply"] = (node, timeMs) => node.leases.expire(leases, timeMs, node.data);
    const isLost = this.#cluster.leader !== this;
    // An isolated leader appends to its own log only.
    const index = isLost
      ? this.#cluster.log.length + 1
      : this.#cluster.append({ term: this.#term, timeMs: getLogTime(command), apply });
    return { ...rejected, index, isLeader: true };
  }

  #readIndex(done: (index: number) => void): void {
    if (!this.#isLeader) return done(-1);
    this.#cluster.clock.after(this.#cluster.roundMs, () =>
      this.process.run(() => {
        if (this.#cluster.leader !== this) {
          // An isolated leader gets no replies.
          if (!this.isIsolated) done(-1);
          return;
        }
        const firstOfTerm = this.#cluster.log.findIndex(({ term }) => term === this.#term) + 1;
        done(Math.max(firstOfTerm, this.#cluster.committed));
      }),
    );
  }
}
