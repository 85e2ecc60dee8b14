import type { ClerkEnvironment } from "../../lib/environment.js";
import { Outcome } from "../../proto/keyValue.js";
import type { KnownNode, NodeTable } from "./nodeTable.js";
import type { NodeReply } from "./serverNode.js";

/** The subset of `Attempts` that `SilenceWatch` depends on. */
export interface WatchedAttempts {
  /** The presumed leader. */
  readonly leader: KnownNode;
  /** Returns whether an attempt is waiting for the leader. Always false for a protocol v1 leader. */
  isWaiting(): boolean;
  /** Probes whether `node` is the leader. The reply is null if it did not respond or uses protocol v1. */
  probe(node: KnownNode, done: (reply: NodeReply | null) => void): void;
  /** Called when `newLeader` is confirmed, to redirect attempts pending on the unresponsive node. */
  found(silent: KnownNode, newLeader: KnownNode): void;
}

/** Initial interval between probes, as a fraction of `silenceMs`. */
const firstPauseShare = 1 / 2;
/** Backoff factor for the probe interval, which limits probe traffic when the leader is merely slow. */
const pauseGrowth = 1.25;

/**
 * Finds the new leader when the old one stops responding without closing its connections, because its process is paused
 * or its machine is down. After `silenceMs` without a reply, the other nodes are probed one at a time. Calls move only
 * to a node that proves its leadership by serving a linearizable read.
 */
export class SilenceWatch {
  readonly #attempts: WatchedAttempts;
  readonly #environment: ClerkEnvironment;
  readonly #table: NodeTable;
  readonly #silenceMs: number;
  #replyCount = 0;
  #lastReplyCount = 0;
  /** Number of probes since the last reply. */
  #probeCount = 0;
  /** Nodes with a probe in flight. */
  readonly #pending = new Set<KnownNode>();
  #cancelTimer: (() => void) | null = null;

  /** @param silenceMs `Infinity` disables probing. */
  constructor(
    attempts: WatchedAttempts,
    environment: ClerkEnvironment,
    table: NodeTable,
    silenceMs: number,
  ) {
    this.#attempts = attempts;
    this.#environment = environment;
    this.#table = table;
    this.#silenceMs = silenceMs;
  }

  /** Called when an attempt starts. */
  onAttemptStarted(): void {
    if (this.#cancelTimer !== null || this.#silenceMs === Infinity) return;
    if (this.#table.all.length === 1) return;
    this.#lastReplyCount = this.#replyCount;
    this.#probeCount = 0;
    this.#arm(this.#silenceMs);
  }

  /** Called for every reply, regardless of its outcome. */
  onReply(): void {
    this.#replyCount++;
  }

  stop(): void {
    this.#cancelTimer?.();
    this.#cancelTimer = null;
  }

  #arm(ms: number): void {
    this.#cancelTimer = this.#environment.setTimer(ms, () => this.#check());
  }

  #check(): void {
    this.#cancelTimer = null;
    const { all } = this.#table;
    if (all.length === 1 || !this.#attempts.isWaiting()) return;
    if (this.#replyCount !== this.#lastReplyCount) return this.onAttemptStarted();
    this.#arm(this.#silenceMs * firstPauseShare * pauseGrowth ** this.#probeCount);
    const { leader } = this.#attempts;
    // Probe round-robin, starting with the node after the leader.
    const distance = 1 + (this.#probeCount++ % (all.length - 1));
    this.#probe(leader, all[(all.indexOf(leader) + distance) % all.length]!);
  }

  #probe(silent: KnownNode, node: KnownNode, mayFollowHint = true): void {
    if (this.#pending.has(node)) return;
    this.#pending.add(node);
    this.#attempts.probe(node, (reply) => {
      this.#pending.delete(node);
      const isOver = this.#attempts.leader !== silent || this.#replyCount !== this.#lastReplyCount;
      if (reply === null || isOver) return;
      const hinted = this.#table.find(reply.leader - 1);
      if (reply.outcome === Outcome.ok) {
        this.onReply();
        this.#attempts.found(silent, node);
      } else if (reply.outcome !== Outcome.wrongLeader || !mayFollowHint) return;
      else if (hinted !== undefined && hinted !== silent && hinted !== node)
        this.#probe(silent, hinted, false);
    });
  }
}
