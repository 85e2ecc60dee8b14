import { formatAddress, parseAddress } from "../../lib/address.js";
import { getDocsCommand } from "../../lib/findings.js";
import type { Problem } from "../../proto/problem.js";
import { Endpoint, type ClerkNode, type EndpointConfig } from "./endpoint.js";
import { KnownCluster } from "./knownCluster.js";
import type { MemberList } from "./memberList.js";
import type { Rivals } from "./rivals.js";

export interface ViewConfig extends Omit<EndpointConfig, "onSilence" | "checkCluster"> {
  readonly configured: readonly ClerkNode[];
  /** See `KnownCluster`. */
  readonly pinnedId: string | undefined;
  readonly onRestore: () => void;
  /** Without it, the Clerk adopts the first cluster that responds. */
  readonly rivals?: Rivals | undefined;
  /** False with TLS or a login, which C++ nodes don't support. */
  readonly mayBeCpp: boolean;
  /** Decides whether the Clerk may connect to a discovered address, or to that of a removed member. */
  readonly accepts: (address: ClerkNode, isRemoved: boolean) => boolean;
}

/** Decides whether an endpoint gets calls. It is polled in every state, and a poll's reply can change the state. */
type EndpointState =
  /** It leads to a member, as far as the Clerk knows. It gets calls. */
  | "member"
  /** It is not in the member list and has not responded yet. It gets calls, because it may be a load balancer. */
  | "seed"
  /** It comes from a member list, so it may be unreachable from here. It gets no calls while it has no connection. */
  | "discovered"
  /** Its node has been removed, or has not joined yet. It gets no calls until it leads to a member again. */
  | "outsider";

/** What the node at one endpoint has reported. */
interface Observations {
  /** The ID that the node there last reported. It is "removed" from that member's removal until the next report. */
  occupant: number | "unknown" | "removed";
  knowsLeader: boolean;
  /** Whether the node's last list had no cluster ID: it is new, or in C++-compatible mode. */
  hasNoCluster: boolean;
}

/**
 * What a Clerk knows about its cluster: which one it is, its members, and the node at each endpoint. The endpoints are
 * the configured addresses and those in the newest member list. The view does not poll: `Router` does, and records the
 * replies here.
 */
export class ClusterView {
  list: MemberList | undefined;
  readonly cluster: KnownCluster;
  readonly #config: ViewConfig & EndpointConfig;
  readonly #configured: readonly string[];
  #endpoints: readonly Endpoint[];
  readonly #observations = new WeakMap<Endpoint, Observations>();

  constructor(config: ViewConfig & EndpointConfig) {
    this.cluster = new KnownCluster(config.pinnedId, config.onRestore, (it) => this.isMember(it));
    this.#config = config;
    this.#endpoints = config.configured.map((address) => this.#createEndpoint(address));
    this.#configured = this.#endpoints.map(({ address }) => address);
  }

  /** Never empty. */
  get endpoints(): readonly Endpoint[] {
    return this.#endpoints;
  }

  /** The endpoints that get calls. If none is in such a state, calls try all of them. */
  get candidates(): readonly Endpoint[] {
    const usable = this.#endpoints.filter((it) => ["member", "seed"].includes(this.#getState(it)));
    return usable.length > 0 ? usable : this.#endpoints;
  }

  /** True until the Clerk's options, a cluster ID or a logged member list have ruled out C++ nodes. */
  get mayHaveCppNodes(): boolean {
    return this.#config.mayBeCpp && this.cluster.id === undefined && (this.list?.index ?? 0) <= 0;
  }

  /** Whether a request may be sent to the endpoint without first negotiating the protocol. */
  knowsProtocol(endpoint: Endpoint): boolean {
    if (!this.mayHaveCppNodes) return true;
    // Such a connection was not checked when it opened, so the negotiation has to do that.
    if (this.isChoosing && endpoint.stub.protocolVersion === 2)
      return this.#at(endpoint).hasNoCluster;
    return endpoint.isConnected;
  }

  /** Returns the best guess at the endpoint of member `id`. A reported ID counts only while its connection is open. */
  find(id: number): Endpoint | undefined {
    const observed = this.#endpoints.find((it) => this.#at(it).occupant === id && it.isConnected);
    const listed = this.list?.members.find((it) => it.id === id)?.addresses ?? [];
    const addresses = listed.length > 0 ? listed : [this.#configured[id]];
    return observed ?? this.#endpoints.find(({ address }) => addresses.includes(address));
  }

  // --- The choice of a cluster

  /** Whether a member list must pass `checkRivals` before the view learns from it. */
  get isChoosing(): boolean {
    return this.#config.rivals !== undefined && this.cluster.id === undefined;
  }

  /** Whether a node has responded, and the choice only waits for the other addresses. */
  get isAboutToChoose(): boolean {
    return this.#config.rivals?.isSurveying === true;
  }

  /** See `Rivals.describeWait`. */
  describeChoice(): string | undefined {
    return this.#config.rivals?.describeWait();
  }

  /** Resolves to a problem if the configured addresses don't favor the cluster of `list`. */
  checkRivals(from: Endpoint, list: MemberList): Promise<Problem | null> {
    this.#at(from).hasNoCluster = list.clusterId === undefined;
    return this.#config.rivals!.check(from.address, list);
  }

  // --- The state of an endpoint

  #createEndpoint(address: ClerkNode, occupant: Observations["occupant"] = "unknown"): Endpoint {
    const endpoint = new Endpoint(address, this.#config);
    this.#observations.set(endpoint, { occupant, knowsLeader: true, hasNoCluster: false });
    return endpoint;
  }

  #at(endpoint: Endpoint): Observations {
    return this.#observations.get(endpoint)!;
  }

  #getState(endpoint: Endpoint): EndpointState {
    const isMember = this.isMember(endpoint);
    if (!isMember && this.#at(endpoint).occupant !== "unknown") return "outsider";
    // If there may be C++ nodes, polls open no connections. Only a call can then connect, so don't wait for a poll.
    const awaitsPoll = !this.mayHaveCppNodes && !endpoint.isConnected;
    if (awaitsPoll && !this.#configured.includes(endpoint.address)) return "discovered";
    return isMember ? "member" : "seed";
  }

  /** Whether the member list has the endpoint's address or its node's ID. Until there is a list, this is assumed. */
  isMember(endpoint: Endpoint): boolean {
    if (this.list === undefined) return true;
    const [{ members }, { occupant }] = [this.list, this.#at(endpoint)];
    return members.some((it) => it.id === occupant || it.addresses.includes(endpoint.address));
  }

  getOccupant(endpoint: Endpoint): Observations["occupant"] {
    return this.#at(endpoint).occupant;
  }

  knowsLeader(endpoint: Endpoint): boolean {
    return this.#at(endpoint).knowsLeader;
  }

  setKnowsLeader(endpoint: Endpoint, knowsLeader: boolean): void {
    this.#at(endpoint).knowsLeader = knowsLeader;
  }

  // --- The member list

  /** Records what `list` says about the cluster and about its sender. Returns false if it belongs to another cluster. */
  recordSender(from: Endpoint, list: MemberList): boolean {
    if (!this.cluster.learn(list, from)) return false;
    this.#at(from).occupant = list.reportedBy;
    this.#at(from).knowsLeader = list.leader !== undefined;
    return true;
  }

  /**
   * Replaces the member list unless `list` is older, and adds endpoints for its new addresses. Returns the endpoints of
   * removed members, which the caller must close.
   */
  adopt(list: MemberList): Endpoint[] {
    // Log indexes start over in a restored cluster, so they only order the lists of one cluster ID.
    const isNewest =
      list.clusterId !== this.list?.clusterId || list.index >= (this.list?.index ?? 0);
    if (!isNewest || list.members.length === 0) return [];
    const { accepts } = this.#config;
    const before = this.#endpoints;
    const isSameCluster = this.list !== undefined && this.list.clusterId === list.clusterId;
    const former = isSameCluster ? before.filter((it) => this.isMember(it)) : [];
    this.list = list;
    const listed = list.members.flatMap(({ addresses }) => addresses);
    const kept = before.flatMap((it) => {
      if (!this.#configured.includes(it.address)) return listed.includes(it.address) ? it : [];
      const isRemoved = former.includes(it) && !this.isMember(it);
      if (!isRemoved) return it;
      // A new member may take over a configured address, so a new endpoint keeps polling it as an outsider.
      const address = parseAddress(it.address)!;
      return accepts(address, true) ? this.#createEndpoint(address, "removed") : [];
    });
    for (const address of listed.flatMap((text) => parseAddress(text) ?? [])) {
      const isKnown = kept.some((it) => it.address === formatAddress(address));
      if (!isKnown && accepts(address, false)) kept.push(this.#createEndpoint(address));
    }
    if (kept.length === 0) return [];
    this.#endpoints = kept;
    return before.filter((it) => !kept.includes(it));
  }

  /** Says why the cluster can't serve calls, if its nodes know. */
  diagnose(): string | undefined {
    const connected = this.#endpoints.filter((it) => it.isConnected && !this.#at(it).knowsLeader);
    if (connected.length === 0) return undefined;
    const voters = this.list?.members.filter(({ role }) => role !== "learner").length;
    const quorum = voters ? ` (${(voters >> 1) + 1} of ${voters} voters)` : "";
    return `${connected.map((it) => it.name).join(", ")} reports no leader: the cluster needs a quorum${quorum} to elect one (see "${getDocsCommand("no-leader")}")`;
  }

  close(): void {
    this.#config.rivals?.close();
    for (const it of this.#endpoints) it.close();
  }
}
