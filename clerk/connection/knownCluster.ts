import { haveSameLineage } from "../../lib/clusterId.js";
import type { Problem } from "../../proto/problem.js";
import type { ManagedConnection } from "../../rpc/authentication.js";
import { getCertificateNodeIds } from "../../rpc/tls/tlsDirectory.js";
import type { Endpoint } from "./endpoint.js";
import type { MemberList } from "./memberList.js";

/**
 * What a client knows about the identity of its cluster: the ID and the revoked certificates. The client adopts the
 * first ID that `Rivals` allows, and switches only to a cluster that was restored from that one. When it learns of a new
 * ID or a revocation, it closes the connections that no longer pass its checks.
 */
export class KnownCluster {
  readonly #isPinned: boolean;
  #id: string | undefined;
  #generation = 0;
  /** Whether the cluster had a leader when it last responded, and has not become unreachable since. */
  #isAvailable = false;
  readonly #revoked = new Set<string>();
  /** Maps each open connection to the node that it leads to. */
  readonly #connections = new Map<ManagedConnection, Endpoint>();
  readonly #onRestore: () => void;
  readonly #isMember: (node: Endpoint) => boolean;

  /**
   * @param pinnedId the only cluster ID to accept.
   * @param onRestore called after switching to a later restore.
   */
  constructor(
    pinnedId: string | undefined,
    onRestore: () => void,
    isMember: (node: Endpoint) => boolean,
  ) {
    this.#isMember = isMember;
    this.#id = pinnedId;
    this.#isPinned = pinnedId !== undefined;
    this.#onRestore = onRestore;
  }

  /** Undefined until a node has reported an ID. A cluster in C++-compatible mode has none. */
  get id(): string | undefined {
    return this.#id;
  }

  /** Returns the problem if the server's certificate is revoked; otherwise null. */
  checkCertificate({ identity }: ManagedConnection): Problem | null {
    const id = getCertificateNodeIds(identity).find((each) => this.#revoked.has(each));
    return id === undefined
      ? null
      : { reason: "revoked", message: `certificate ${id} is revoked: the node has been removed` };
  }

  /** Called when no member responds. */
  markUnreachable(): void {
    this.#isAvailable = false;
  }

  /** Returns the problem if `node`, which sent `list`, is not in this cluster or a later restore; otherwise null. */
  checkList(
    { clusterId, generation }: Pick<MemberList, "clusterId" | "generation">,
    node: Endpoint,
  ): Problem | null {
    const known = this.#id;
    if (known === undefined || clusterId === known) return null;
    if (clusterId === undefined)
      return { reason: "noCluster", message: "the node does not belong to a cluster yet" };
    const problem = `the node belongs to cluster ${clusterId}, but this client`;
    if (this.#isPinned)
      return {
        reason: "wrongCluster",
        message: `${problem} is configured with clusterId=${known}`,
      };
    if (!haveSameLineage(clusterId, known))
      return { reason: "wrongCluster", message: `${problem} uses the unrelated cluster ${known}` };
    // If the known cluster still works and this node is not one of its members, assume that someone is testing a
    // restore there, and don't switch to it.
    if (this.#isAvailable && !this.#isMember(node))
      return {
        reason: "wrongCluster",
        message: `${problem} uses ${known}, which is still running`,
      };
    return generation > this.#generation
      ? null
      : { reason: "wrongCluster", message: `${problem} uses the later restore ${known}` };
  }

  /**
   * Learns from a list that `node` sent over an accepted connection. Ignores it and returns false if it belongs to
   * another cluster.
   */
  learn(list: MemberList, node: Endpoint): boolean {
    if (this.checkList(list, node) !== null) return false;
    const previousId = this.#id;
    this.#id = list.clusterId;
    this.#generation = list.generation;
    this.#isAvailable = list.leader !== undefined;
    this.learnRevocations(list);
    if (previousId === undefined && this.#id !== undefined) this.#drainUnverified(node);
    const isRestored = previousId !== undefined && this.#id !== previousId;
    if (isRestored) this.#followRestore();
    return true;
  }

  /** Unlike `learn`, this also takes a list that a node has forwarded, which says nothing about that node. */
  learnRevocations(list: MemberList): void {
    const knownBefore = this.#revoked.size;
    for (const id of list.revokedCertificates) this.#revoked.add(id);
    if (this.#revoked.size > knownBefore) this.#closeRevoked();
  }

  /** Registers a connection that has passed all checks so far. It is closed if it fails a later check. */
  track(connection: ManagedConnection, node: Endpoint): void {
    for (const each of this.#connections.keys())
      if (each.isClosed()) this.#connections.delete(each);
    this.#connections.set(connection, node);
  }

  /** Closes the connections to `node`, which fails their calls and streams. */
  disconnect(node: Endpoint, reason: string): void {
    for (const [connection, to] of Array.from(this.#connections))
      if (to === node) connection.close(reason);
  }

  /** Moves later calls to a new connection. */
  drain(node: Endpoint): void {
    for (const [connection, to] of Array.from(this.#connections))
      if (to === node) connection.drain();
  }

  /** Moves later calls to new connections, which are checked. `source` has just reported the ID, so it is exempt. */
  #drainUnverified(source: Endpoint): void {
    for (const [connection, node] of Array.from(this.#connections))
      if (node !== source) connection.drain();
  }

  #closeRevoked(): void {
    for (const connection of Array.from(this.#connections.keys())) {
      const problem = this.checkCertificate(connection)?.message;
      if (problem !== undefined) connection.close(problem);
    }
  }

  #followRestore(): void {
    for (const connection of Array.from(this.#connections.keys()))
      connection.close(`the cluster has been restored as ${this.#id}`);
    this.#onRestore();
  }
}
