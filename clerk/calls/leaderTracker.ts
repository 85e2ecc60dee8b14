import type { KnownNode, NodeTable } from "./nodeTable.js";

/**
 * Tracks the presumed leader. When a node goes down, many calls fail on it, but only the first failure changes
 * `current`: reports about other nodes are ignored.
 *
 * A leader hint is a member ID. Until the member list is known, it is interpreted as an index into the Clerk's address
 * list, which may be ordered differently. A hint can also be stale. After following one hint, the Clerk therefore tries
 * all other nodes round-robin before it follows another.
 */
export class LeaderTracker {
  readonly #table: NodeTable;
  #current: KnownNode;
  /** Whether `current` is a confirmed leader with no failures since. */
  #isConfirmed = false;
  /** Number of nodes to try round-robin before following the next hint. */
  #nodesBeforeNextHint = 0;

  constructor(table: NodeTable) {
    this.#table = table;
    this.#current = table.all[0]!;
  }

  get current(): KnownNode {
    return this.#current;
  }

  /** Records that `node` served a request that only the leader can serve. */
  confirmLeader(node: KnownNode): void {
    this.#current = node;
    this.#isConfirmed = true;
    this.#nodesBeforeNextHint = 0;
  }

  /** Records a failure of `node` and advances to the next node in the table. */
  failed(node: KnownNode): void {
    if (this.#current !== node) return;
    this.#current = this.#table.after(node);
    this.#isConfirmed = false;
    if (this.#nodesBeforeNextHint > 0) this.#nodesBeforeNextHint--;
  }

  /** Records that `node` is not the leader. `hint` is the leader's ID plus 1, or 0 if unknown. */
  onNotLeader(node: KnownNode, hint: number): void {
    if (this.#current !== node) return;
    if (hint === 0 || this.#nodesBeforeNextHint > 0) return this.failed(node);
    this.#nodesBeforeNextHint = this.#table.all.length - 1;
    const leader = this.#table.find(hint - 1);
    // A non-leader that names itself as leader indicates that the Clerk's node IDs differ from the cluster's.
    if (leader === undefined || leader === node) return this.failed(node);
    this.#current = leader;
    this.#isConfirmed = false;
  }

  /** Handles a new member list. `id` is the leader that it reports, if any. */
  onMembersUpdated(id: number | undefined): void {
    const isMember = this.#table.all.includes(this.#current);
    if (this.#isConfirmed && isMember) return;
    const leader = id === undefined ? undefined : this.#table.find(id);
    this.#current = leader ?? (isMember ? this.#current : this.#table.all[0]!);
    this.#isConfirmed = false;
    this.#nodesBeforeNextHint = 0;
  }
}
