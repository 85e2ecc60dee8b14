/** Keeps a new Clerk from adopting a cluster that only a stale address in its configuration leads to. */

import { formatAddress } from "../../lib/address.js";
import { haveSameLineage } from "../../lib/clusterId.js";
import type { ClerkEnvironment } from "../../lib/environment.js";
import { ClusterMethods } from "../../proto/index.js";
import type { Problem } from "../../proto/problem.js";
import type { ClerkNode } from "./endpoint.js";
import { readMembers, type MemberList } from "./memberList.js";
import type { ServerNode } from "./serverNode.js";

/** How long the first call waits for addresses that don't respond. */
export const maxSurveyMs = 1_000;

/**
 * Each configured address counts for the cluster that last responded there. The addresses that the first cluster lists
 * count for it until they respond, so a correct configuration needs no survey. Restores of one cluster count as one:
 * `KnownCluster` chooses among them.
 */
export class Rivals {
  readonly #configured: ReadonlyMap<string, ClerkNode>;
  readonly #connect: (node: ClerkNode) => ServerNode;
  readonly #environment: ClerkEnvironment;
  /** Cluster IDs by configured address. */
  readonly #clusterIds = new Map<string, string>();
  /** The addresses that the survey has asked, and that have not responded yet. */
  readonly #silent = new Set<string>();
  #survey: Promise<void> | undefined;
  #endSurvey: (() => void) | undefined;

  /** @param connect opens a separate connection, which sends no password, and which a C++ node may block. */
  constructor(
    configured: readonly ClerkNode[],
    connect: (node: ClerkNode) => ServerNode,
    environment: ClerkEnvironment,
  ) {
    this.#configured = new Map(configured.map((node) => [formatAddress(node), node]));
    this.#connect = connect;
    this.#environment = environment;
  }

  /** Resolves to null if more addresses lead to the cluster of `list`, which came from `address`, than to any other. */
  async check(address: string, { clusterId, members }: MemberList): Promise<Problem | null> {
    if (clusterId === undefined) return null;
    const listed = this.#survey === undefined ? members.flatMap((it) => it.addresses) : [];
    for (const each of [address, ...listed])
      if (this.#configured.has(each)) this.#clusterIds.set(each, clusterId);
    await (this.#survey ??= this.#askAllExcept(address));
    const own = this.#findAddresses(clusterId);
    const rival = [...this.#clusterIds.values()].find(
      (id) => !haveSameLineage(id, clusterId) && this.#findAddresses(id).length >= own.length,
    );
    if (rival === undefined) return null;
    const message = `the node belongs to cluster ${clusterId}, but the unrelated cluster ${rival} is at ${this.#findAddresses(rival).join(", ")}: remove the wrong addresses from the client's configuration, or set clusterId, and then restart the client. Until then it counts a node even if that has stopped`;
    return { reason: "wrongCluster", message };
  }

  /** Whether `check` is waiting for other addresses. */
  get isSurveying(): boolean {
    return this.#endSurvey !== undefined;
  }

  /** Says what calls are waiting for, if `check` is waiting for other addresses. */
  describeWait(): string | undefined {
    if (!this.isSurveying) return undefined;
    return `no response from ${[...this.#silent].join(", ")}, for which a new client waits up to ${maxSurveyMs} ms before it chooses its cluster: remove stale addresses, or set clusterId`;
  }

  close(): void {
    this.#survey ??= Promise.resolve();
    this.#endSurvey?.();
  }

  #findAddresses(clusterId: string): string[] {
    return [...this.#clusterIds].flatMap(([at, id]) => (haveSameLineage(id, clusterId) ? at : []));
  }

  get #hasMajority(): boolean {
    const ids = [...this.#clusterIds.values()];
    return ids.some((id) => 2 * this.#findAddresses(id).length > this.#configured.size);
  }

  async #askAllExcept(source: string): Promise<void> {
    if (this.#hasMajority) return;
    const others = [...this.#configured].filter(([address]) => address !== source);
    const nodes = others.map(([, node]) => this.#connect(node));
    const ended = new Promise<void>((resolve) => (this.#endSurvey = resolve));
    const cancelTimer = this.#environment.setTimer(maxSurveyMs, this.#endSurvey!);
    await Promise.race([ended, Promise.all(nodes.map((node) => this.#ask(node)))]);
    cancelTimer();
    this.#endSurvey = undefined;
    for (const node of nodes) node.close();
  }

  #ask(node: ServerNode): Promise<void> {
    this.#silent.add(node.address);
    return new Promise((resolve) => {
      node.call!(ClusterMethods.ListMembers, {}, maxSurveyMs, (reply) => {
        this.#silent.delete(node.address);
        const clusterId = reply === null ? undefined : readMembers(reply).clusterId;
        if (clusterId !== undefined) this.#clusterIds.set(node.address, clusterId);
        if (this.#hasMajority) this.#endSurvey?.();
        resolve();
      });
    });
  }
}
