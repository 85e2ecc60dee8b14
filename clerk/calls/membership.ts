import type { ClerkEnvironment, Timer } from "../../lib/environment.js";
import { ClusterMethods } from "../../proto/index.js";
import { RpcStatus } from "../../rpc/api/status.js";
import type { ClerkOptions } from "../options.js";
import { readMembers, type Members } from "./members.js";
import type { KnownNode, NodeTable } from "./nodeTable.js";

/** Polling interval of the member list. Must be shorter than the server's `removedNodeDrainMs`. */
export const memberRefreshMs = 5_000;
/** Minimum interval between refreshes, unless a membership change is in progress. */
export const minMemberRefreshMs = 1_000;

/** What `Membership` needs of `Attempts`. */
interface MembershipOwner {
  readonly leader: KnownNode;
  /** `from` has named the members of the cluster. */
  named(from: KnownNode, members: Members): void;
}

/**
 * Asks the cluster for its members when they may have changed, and now and then. So the Clerk still finds the
 * cluster when all nodes that it was given have been replaced.
 */
export class Membership {
  /** The members must be asked for as soon as a call has succeeded: none has yet, or a node has failed since. */
  areWanted = true;
  readonly #table: NodeTable;
  readonly #options: ClerkOptions;
  readonly #environment: ClerkEnvironment;
  readonly #owner: MembershipOwner;
  #mayAskAt = -Infinity;
  #isAsking = false;
  #isStopped = false;
  /** Whether polling can succeed: some node has not rejected the method as unknown. */
  #isSupported = false;
  #timer: Timer | null = null;

  constructor(
    table: NodeTable,
    options: ClerkOptions,
    environment: ClerkEnvironment,
    owner: MembershipOwner,
  ) {
    this.#table = table;
    this.#options = options;
    this.#environment = environment;
    this.#owner = owner;
  }

  /** Asks one node after another until one answers, `first` before all others. */
  ask(first = this.#owner.leader): void {
    const now = this.#environment.now();
    if (this.#isAsking || this.#isStopped) return;
    this.areWanted = false;
    // Postponed, not dropped: the Clerk may make no further call.
    if (now < this.#mayAskAt) return this.#askIn(this.#mayAskAt - now);
    this.#timer?.();
    this.#isAsking = true;
    this.#mayAskAt = now + minMemberRefreshMs;
    const { all, seeds } = this.#table;
    const nodes = new Set([first, ...all, ...seeds]);
    this.#askNext(Array.from(nodes).filter((node) => this.#mayBeAsked(node)));
  }

  stop(): void {
    this.#isStopped = true;
    this.#timer?.();
  }

  /** A revision-1 node would not answer. A cluster whose log names the members has no such nodes. */
  #mayBeAsked({ stub }: KnownNode): boolean {
    const isNew = stub.revision === 2 || (stub.revision === 0 && this.#table.index > 0);
    return isNew && stub.call !== undefined;
  }

  #askNext([node, ...others]: readonly KnownNode[]): void {
    if (node === undefined) return this.#ended();
    const { index } = this.#table;
    this.#askOne(node, (hasAnswered) => {
      if (!hasAnswered) return this.#askNext(others);
      // While the members change, the Clerk follows without a pause.
      if (this.#table.index !== index) this.#mayAskAt = -Infinity;
      // The cluster may know these nodes by other addresses, which the Clerk can't reach.
      for (const seed of this.#table.seeds) this.#askOne(seed, () => {});
      this.#ended();
    });
  }

  #askOne(node: KnownNode, done: (hasAnswered: boolean) => void): void {
    const { attemptTimeoutMs } = this.#options;
    node.stub.call!(ClusterMethods.ListMembers, {}, attemptTimeoutMs, (list, failure) => {
      if (this.#isStopped) return;
      if (failure?.status !== RpcStatus.UNIMPLEMENTED) this.#isSupported = true;
      if (list !== null) this.#owner.named(node, readMembers(list));
      done(list !== null);
    });
  }

  #ended(): void {
    this.#isAsking = false;
    if (this.#isSupported) this.#askIn(memberRefreshMs);
  }

  #askIn(ms: number): void {
    this.#timer?.();
    this.#timer = this.#environment.setTimer(Math.ceil(ms), () => this.ask());
    this.#timer.setRef?.(false);
  }
}
