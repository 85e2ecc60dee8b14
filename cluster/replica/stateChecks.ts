import { noBytes } from "../../lib/bytes.js";
import type { Environment } from "../../lib/environment.js";
import { matchAcrossCopies } from "../../lib/errors.js";
import type { Logger } from "../../lib/logger.js";
import { MaintenanceMethods, type mprpc } from "../../proto/index.js";
import { nativeVersion, getVoterIds } from "../../raft/core/index.js";
import type { Raft } from "../../raft/raft.js";
import { MprpcController } from "../../rpc/mprpcController.js";
import { decodeCheck, encodeCheck } from "../commandHead.js";
import type { PartHash, RawStateMachine } from "../rawStateMachine.js";

type VoterHash = mprpc.maintenance.v1.VoterHash.$Properties;

/** This node's data has diverged from the majority, so the node must stop serving it. */
export class StateDivergedError extends Error {
  /** Identifies the class in logs and stack traces. */
  override readonly name = "StateDivergedError";
  /** Stable across releases, unlike the message. */
  readonly code = "DIVERGED";

  static {
    matchAcrossCopies(this, "StateDivergedError");
  }
}

export interface StateChecksConfig {
  readonly raft: Raft;
  readonly environment: Environment;
  readonly state: {
    readonly machine: RawStateMachine;
    readonly lastApplied: number;
  };
  readonly log: Logger;
  readonly everyMs: number;
}

/** Number of recent hashes retained. A follower with a larger lag is checked when it applies the logged results. */
const hashesKept = 64;
/** After this many rounds with too few hashes, a Check is given up: a restarted node may never have its hash. */
const maxInconclusiveRounds = 5;

const defaultAdvice = "at its next start, it copies the data from the other nodes";

/** The last Check that this node has applied. */
interface LastCheck {
  readonly index: number;
  readonly from: Uint8Array;
  /** See `PartHash`. */
  readonly next: Uint8Array;
}

/**
 * Detects replica divergence, caused for example by a bug or a memory bit flip.
 *
 * ```text
 * leader: Check at index I, from position P -> each node hashes the part at P, as of I
 * leader collects the voters' hashes
 * leader: next Check, with all the hashes   -> each node compares its hash with the majority's
 * ```
 *
 * A state machine can keep the parts small, to avoid pauses. Checks stop after a full pass and resume after the next
 * write. The hashes are logged, so all nodes see the same ones:
 * - A node whose hash differs from the majority's throws `StateDivergedError`, even if it applies the entries
 *   later, such as after a restart.
 * - Without a majority hash, the correct data is unknown. All nodes log an error and take no other action.
 */
export class StateChecks {
  /** Diverged voters. See `differingNodes` in proto/maintenance.proto. */
  differing: readonly number[] = [];
  readonly #config: StateChecksConfig;
  readonly #hashes = new Map<number, number>();
  #last: LastCheck | null = null;
  /** The change counter at the start of the current pass. */
  #begunAt = 0;
  /** Index of the last Check on which all voters agreed. */
  #agreedIndex = 0;
  /** Index of the last proposed Check. */
  #proposed = 0;
  #inconclusiveRounds = 0;
  #cancel: (() => void) | null = null;

  constructor(config: StateChecksConfig) {
    this.#config = config;
  }

  roleChanged(isLeader: boolean): void {
    this.stop();
    if (isLeader) this.#scheduleRound();
  }

  stop(): void {
    this.#cancel?.();
    this.#cancel = null;
    this.#proposed = 0;
  }

  /** Returns this node's hash for the Check at `index`, or 0 if unknown. */
  hashAt(index: number): number {
    return this.#hashes.get(index) ?? 0;
  }

  /** Applies a Check command. @throws StateDivergedError */
  applied(index: number, command: Uint8Array): void | Promise<void> {
    const { machine } = this.#config.state;
    const { from, compared_index, hashes, hash_version } = decodeCheck(command);
    if (hash_version !== (machine.hashVersion ?? 0)) return;
    if (compared_index > 0) this.#compare(compared_index, hashes);
    const part = machine.hashPart(from);
    if ("then" in part) return part.then((hashed) => this.#record(index, from, hashed));
    this.#record(index, from, part);
  }

  #record(index: number, from: Uint8Array, { hash, next }: PartHash): void {
    this.#hashes.set(index, hash);
    const [oldest] = this.#hashes.keys();
    if (this.#hashes.size > hashesKept) this.#hashes.delete(oldest!);
    this.#last = { index, from: new Uint8Array(from), next };
    if (from.length === 0) this.#begunAt = this.#config.state.machine.changeCount;
  }

  #compare(index: number, hashes: readonly VoterHash[]): void {
    const known = hashes.filter(({ hash }) => hash !== 0);
    const majority = known.find(
      ({ hash }) => known.filter((other) => other.hash === hash).length * 2 > hashes.length,
    )?.hash;
    const own = this.hashAt(index);
    if (majority && own !== 0 && own !== majority) {
      const { divergenceAdvice = defaultAdvice } = this.#config.state.machine;
      throw new StateDivergedError(
        `this node's data has diverged from the majority at log entry ${index}: ${divergenceAdvice}`,
      );
    }
    const others = majority ? known.filter(({ hash }) => hash !== majority) : hashes;
    const differing = areEqual(known) ? [] : others.map(({ node }) => node!);
    this.#report(index, differing, majority !== undefined);
    this.differing = differing;
  }

  #report(index: number, nodes: readonly number[], hasMajority: boolean): void {
    if (nodes.join() === this.differing.join()) return;
    const { log } = this.#config;
    if (nodes.length === 0) log.info({ index }, "all compared nodes have the same data");
    else if (hasMajority)
      log.error(
        { index, nodes },
        "these nodes have diverged from the majority and must be rebuilt",
      );
    else
      log.error({ index, nodes }, "these nodes have diverged, and no majority agrees on the data");
  }

  // --- leader only

  #scheduleRound(): void {
    const { environment, everyMs } = this.#config;
    this.#cancel = environment.setTimer(everyMs, () => this.#runRound());
  }

  #runRound(): void {
    this.#scheduleRound();
    const { raft, state } = this.#config;
    if (raft.clusterVersion < nativeVersion || this.#proposed > state.lastApplied) return;
    const voters = getVoterIds(raft.committedMembers);
    const isDone = this.#last === null || this.#last.index === this.#agreedIndex;
    if (voters.length < 2 || (isDone && !this.#hasMore())) return;
    if (this.#last === null) this.#propose(noBytes, 0, []);
    else this.#collectHashes(this.#last, voters);
  }

  /** Returns true if the current pass is incomplete, or the data has changed since it started. */
  #hasMore(): boolean {
    const isWithin = this.#last !== null && this.#last.next.length > 0;
    return isWithin || this.#config.state.machine.changeCount !== this.#begunAt;
  }

  /** Collects all voters' hashes, and continues once each has responded or timed out. */
  #collectHashes(last: LastCheck, voters: readonly number[]): void {
    const { raft, everyMs } = this.#config;
    const cancel = this.#cancel;
    const responses = new Map<number, number>();
    const add = (node: number, hash: number): void => {
      responses.set(node, hash);
      // Ignore the results if leadership was lost or a newer round has started.
      if (responses.size === voters.length && this.#cancel === cancel)
        this.#collected(
          last,
          voters.map((voter) => ({ node: voter, hash: responses.get(voter)! })),
        );
    };
    for (const node of voters) {
      const channel = raft.channelTo(node);
      if (channel === undefined) add(node, node === raft.id ? this.hashAt(last.index) : 0);
      else
        channel.callMethod(
          MaintenanceMethods.StateHash,
          new MprpcController({ timeoutMs: everyMs / 2 }),
          { index: last.index },
          (reply) => add(node, reply?.hash ?? 0),
        );
    }
  }

  #collected(last: LastCheck, hashes: readonly VoterHash[]): void {
    const known = hashes.filter(({ hash }) => hash !== 0);
    const isEqual = areEqual(known);
    if (isEqual && known.length * 2 <= hashes.length) {
      // Too few responses to rule out a divergence.
      if (++this.#inconclusiveRounds > maxInconclusiveRounds) this.#propose(last.from, 0, []);
      return;
    }
    if (isEqual && known.length === hashes.length) this.#agreedIndex = last.index;
    const shouldReport = !isEqual || this.differing.length > 0;
    // After a mismatch, the same part is rechecked until all nodes agree.
    if (shouldReport || this.#hasMore())
      this.#propose(isEqual ? last.next : last.from, last.index, hashes);
  }

  #propose(from: Uint8Array, compared_index: number, hashes: readonly VoterHash[]): void {
    const { raft, state } = this.#config;
    const hash_version = state.machine.hashVersion ?? 0;
    const check = { from, compared_index, hashes: [...hashes], hash_version };
    this.#inconclusiveRounds = 0;
    this.#proposed = Math.max(0, raft.start(encodeCheck(check)).index);
  }
}

function areEqual(hashes: readonly VoterHash[]): boolean {
  return hashes.every(({ hash }) => hash === hashes[0]!.hash);
}
