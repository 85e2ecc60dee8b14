import type { Environment } from "../../lib/environment.js";
import type { Logger } from "../../lib/logger.js";
import { noBytes } from "../../lib/bytes.js";
import { MaintenanceMethods, type mprpc } from "../../proto/index.js";
import { nativeVersion } from "../../raft/core/clusterVersions.js";
import { votersOf } from "../../raft/core/members.js";
import type { Raft } from "../../raft/raft.js";
import { MprpcController } from "../../rpc/mprpcController.js";
import { checkOf, encodeCheck } from "../op/entries.js";
import { hashPart } from "../state/partHash.js";
import type { KvStateMachine } from "../state/stateMachine.js";
import { copyBytes } from "../store/freshBytes.js";
import type { LogClock } from "./logClock.js";

type VoterHash = mprpc.maintenance.v1.VoterHash.$Properties;

/** The data of this node differs from that of a majority, so the node must not go on with it. */
export class StateDiffersError extends Error {
  override readonly name = "StateDiffersError";

  constructor(index: number) {
    super(`the data of this node differs from that of the majority at entry ${index} of the log`);
  }
}

export interface StateChecksConfig {
  readonly raft: Raft;
  readonly environment: Environment;
  readonly clock: LogClock;
  readonly state: { readonly machine: KvStateMachine; readonly lastApplied: number };
  readonly log: Logger;
  readonly everyMs: number;
}

/** Hashes that a node keeps. A follower that is further behind is compared when it applies the results. */
const hashesKept = 64;

/** The last Check that this node has applied. */
interface LastCheck {
  readonly index: number;
  readonly from: Uint8Array;
  /** See `PartHash`. */
  readonly next: Uint8Array;
}

/**
 * Finds replicas that differ, because of a bug, or of memory that has lost a bit.
 *
 *     leader: Check at index I, from key K      -> each node hashes the keys from K on as they are at I
 *     leader asks the voters for their hashes
 *     leader: next Check, with all the hashes   -> each node compares its own with that of the majority
 *
 * A part of the state has about a thousand keys, so no node pauses. The checks end when all parts were compared, and
 * begin again when something was written. All nodes see the same hashes in the log:
 * - A node whose hash is not that of a majority throws a `StateDiffersError`. So does one that applies the entries
 *   later, after a restart for instance.
 * - If no majority has the same hash, nobody knows which data is right. Nothing is changed, and all nodes say so.
 */
export class StateChecks {
  /** See `DifferingNodes` in proto/kvServerRPC.proto. */
  differing: readonly number[] = [];
  readonly #config: StateChecksConfig;
  readonly #hashes = new Map<number, number>();
  #last: LastCheck | null = null;
  /** What `changesOf` was when the first part was hashed. An empty store needs no check. */
  #begunAt = 1;
  /** All voters have agreed at this Check. */
  #agreedIndex = 0;
  /** The Check that was proposed and not applied yet. */
  #proposed = 0;
  #cancel: (() => void) | null = null;

  constructor(config: StateChecksConfig) {
    this.#config = config;
  }

  roleChanged(leads: boolean): void {
    this.stop();
    if (leads) this.#lookLater();
  }

  stop(): void {
    this.#cancel?.();
    this.#cancel = null;
    this.#proposed = 0;
  }

  /** The hash of this node at the Check `index`; 0 if it is not known. */
  hashAt(index: number): number {
    return this.#hashes.get(index) ?? 0;
  }

  /** A Check is being applied. @throws StateDiffersError */
  applied(index: number, command: Uint8Array, machine: KvStateMachine): void {
    const { from, compared_index, hashes } = checkOf(command);
    this.#compare(compared_index, hashes);
    const { hash, next } = hashPart(machine, from);
    this.#hashes.set(index, hash);
    for (const oldest of this.#hashes.keys()) {
      if (this.#hashes.size <= hashesKept) break;
      this.#hashes.delete(oldest);
    }
    this.#last = { index, from: copyBytes(from), next };
    if (from.length === 0) this.#begunAt = changesOf(machine);
  }

  #compare(index: number, hashes: readonly VoterHash[]): void {
    const known = hashes.filter(({ hash }) => hash !== 0);
    const majority = known.find(
      ({ hash }) => known.filter((other) => other.hash === hash).length * 2 > hashes.length,
    )?.hash;
    const own = this.hashAt(index);
    if (majority && own !== 0 && own !== majority) throw new StateDiffersError(index);
    const others = majority ? known.filter(({ hash }) => hash !== majority) : hashes;
    const differing = areEqual(known) ? [] : others.map(({ node }) => node!);
    this.#report(index, differing, majority !== undefined);
    this.differing = differing;
  }

  #report(index: number, nodes: readonly number[], hasMajority: boolean): void {
    if (nodes.join() === this.differing.join()) return;
    const { log } = this.#config;
    if (nodes.length === 0) log.info({ index }, "all nodes that were compared have the same data");
    else if (hasMajority)
      log.error(
        { index, nodes },
        "these nodes have other data than the majority, and must rebuild",
      );
    else log.error({ index, nodes }, "the data of these nodes differs, and no majority agrees");
  }

  // --- the leader

  #lookLater(): void {
    const { environment, everyMs } = this.#config;
    this.#cancel = environment.setTimer(everyMs, () => this.#look());
  }

  #look(): void {
    this.#lookLater();
    const { raft, state } = this.#config;
    if (raft.clusterVersion < nativeVersion || this.#proposed > state.lastApplied) return;
    const voters = votersOf(raft.committedMembers);
    const isDone = this.#last === null || this.#last.index === this.#agreedIndex;
    if (voters.length < 2 || (isDone && !this.#hasMore())) return;
    if (this.#last === null) this.#propose(noBytes, 0, []);
    else this.#ask(this.#last, voters);
  }

  /** Whether something was not hashed yet, or was written since. */
  #hasMore(): boolean {
    const isWithin = this.#last !== null && this.#last.next.length > 0;
    return isWithin || changesOf(this.#config.state.machine) !== this.#begunAt;
  }

  /** Asks all voters for their hashes, and goes on when each has answered, or did not in time. */
  #ask(last: LastCheck, voters: readonly number[]): void {
    const { raft, everyMs } = this.#config;
    const cancel = this.#cancel;
    const answers = new Map<number, number>();
    const add = (node: number, hash: number): void => {
      answers.set(node, hash);
      // Otherwise this node leads no longer, or has looked again since.
      if (answers.size === voters.length && this.#cancel === cancel)
        this.#collected(
          last,
          voters.map((voter) => ({ node: voter, hash: answers.get(voter)! })),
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
    // A node that is too busy to answer must not make a difference look gone. So the leader asks again.
    if (isEqual && known.length * 2 <= hashes.length) return;
    if (isEqual && known.length === hashes.length) this.#agreedIndex = last.index;
    const isNews = !isEqual || this.differing.length > 0;
    // After a difference the same part is compared again, until all nodes have the same data.
    if (isNews || this.#hasMore())
      this.#propose(isEqual ? last.next : last.from, last.index, hashes);
  }

  #propose(from: Uint8Array, compared_index: number, hashes: readonly VoterHash[]): void {
    const { raft, clock } = this.#config;
    const check = { from, compared_index, hashes: [...hashes] };
    this.#proposed = Math.max(0, raft.start(encodeCheck(clock.timeMs, check)).index);
  }
}

function areEqual(hashes: readonly VoterHash[]): boolean {
  return hashes.every(({ hash }) => hash === hashes[0]!.hash);
}

/** Another number after each change of the data, or of the users. */
function changesOf({ data, access }: KvStateMachine): number {
  return data.revision + access.revision;
}
