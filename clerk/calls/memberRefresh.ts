import type { ClerkEnvironment, Timer } from "../../lib/environment.js";
import { ClusterMethods } from "../../proto/index.js";
import type { ClerkOptions } from "../options.js";
import { readMembers, type MemberList } from "./memberList.js";
import type { KnownNode, NodeTable } from "./nodeTable.js";

/** Polling interval of the member list. Must be shorter than the server's `removedNodeDrainMs`. */
export const memberRefreshMs = 5_000;
/** Minimum interval between refreshes, unless a membership change is in progress. */
export const minMemberRefreshMs = 1_000;

/** The subset of `Attempts` that `Membership` depends on. */
interface MembershipOwner {
  readonly leader: KnownNode;
  /** Applies a member list received from `from`. Returns false if it is from another cluster. */
  updateMembers(from: KnownNode, members: MemberList): boolean;
}

/**
 * Refreshes the member list periodically and whenever it may have changed. This lets the Clerk find the cluster even
 * after all of its initially configured nodes have been replaced.
 */
export class Membership {
  /** Whether to refresh after the next successful call. Set initially and after a node failure. */
  needsRefresh = true;
  readonly #table: NodeTable;
  readonly #options: ClerkOptions;
  readonly #environment: ClerkEnvironment;
  readonly #owner: MembershipOwner;
  #nextRefreshAt = -Infinity;
  #isRefreshing = false;
  #isStopped = false;
  #refreshes = 0;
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

  /** Queries the nodes in sequence, starting with `first`, until one responds. */
  refresh(first = this.#owner.leader): void {
    const now = this.#environment.now();
    if (this.#isRefreshing || this.#isStopped) return;
    this.needsRefresh = false;
    // Defer a rate-limited refresh instead of dropping it, since an idle Clerk would not trigger another.
    if (now < this.#nextRefreshAt) return this.#scheduleRefresh(this.#nextRefreshAt - now);
    this.#timer?.();
    this.#isRefreshing = true;
    this.#nextRefreshAt = now + minMemberRefreshMs;
    const { all, seeds } = this.#table;
    const nodes = new Set([first, ...all, ...seeds]);
    const candidates = Array.from(nodes).filter((node) => this.#supportsListMembers(node));
    // A removed node could conceal its removal, so also ask the other members, one per refresh.
    const others = candidates.slice(1).filter((node) => all.includes(node));
    const witness = this.#refreshes++ === 0 ? undefined : others[this.#refreshes % others.length];
    this.#queryNext(candidates);
    if (witness !== undefined) this.#queryNode(witness, () => {});
  }

  /** Asks `node` for the cluster ID unless it is known. The reply precedes those of later calls to that node. */
  identify(node: KnownNode): void {
    if (this.#table.cluster.id === undefined && this.#supportsListMembers(node))
      this.#queryNode(node, () => {});
  }

  stop(): void {
    this.#isStopped = true;
    this.#timer?.();
  }

  /** Protocol v1 nodes ignore ListMembers. They can be ruled out once the cluster has an ID or a membership entry. */
  #supportsListMembers({ stub }: KnownNode): boolean {
    const isNative = this.#table.cluster.id !== undefined || this.#table.index > 0;
    const isNew = stub.protocolVersion === 2 || (stub.protocolVersion === 0 && isNative);
    return isNew && stub.call !== undefined;
  }

  #queryNext([node, ...others]: readonly KnownNode[]): void {
    if (node === undefined) return this.#ended();
    const { index, seeds, cluster } = this.#table;
    if (seeds.includes(node)) cluster.markUnreachable();
    this.#queryNode(node, (hasResponded) => {
      if (!hasResponded) return this.#queryNext(others);
      // Lift the rate limit while the membership is changing.
      if (this.#table.index !== index) this.#nextRefreshAt = -Infinity;
      // Query the seed addresses too, since the members' advertised addresses may be unreachable from this client.
      for (const seed of this.#table.seeds) this.#queryNode(seed, () => {});
      this.#ended();
    });
  }

  #queryNode(node: KnownNode, done: (hasResponded: boolean) => void): void {
    const { attemptTimeoutMs } = this.#options;
    node.stub.call!(ClusterMethods.ListMembers, {}, attemptTimeoutMs, (list) => {
      if (this.#isStopped) return;
      done(list !== null && this.#owner.updateMembers(node, readMembers(list)));
    });
  }

  #ended(): void {
    this.#isRefreshing = false;
    if (this.#table.all.some((node) => this.#supportsListMembers(node)))
      this.#scheduleRefresh(memberRefreshMs);
    // No node could be asked yet, so start polling after the next successful call.
    else this.needsRefresh = true;
  }

  #scheduleRefresh(ms: number): void {
    this.#timer?.();
    this.#timer = this.#environment.setTimer(Math.ceil(ms), () => this.refresh());
    this.#timer.setRef?.(false);
  }
}
