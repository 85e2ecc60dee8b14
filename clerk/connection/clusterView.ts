import { formatAddress, parseAddress } from "../../lib/address.js";
import { inBackground } from "../../lib/background.js";
import { KiB } from "../../lib/bytes.js";
import { maxTimerMs, settleWithin, type Timer } from "../../lib/environment.js";
import { getDocsCommand } from "../../lib/findings.js";
import { ClusterMethods } from "../../proto/index.js";
import type { Problem } from "../../proto/problem.js";
import { RpcStatus } from "../../rpc/status.js";
import { Endpoint, type ClerkNode, type EndpointConfig } from "./endpoint.js";
import { KnownCluster } from "./knownCluster.js";
import { readMembers, type MemberList } from "./memberList.js";
import type { Rivals } from "./rivals.js";
import type { AttemptFailure } from "./serverNode.js";

/** Polling interval of the member list. Must be shorter than the server's `removedNodeDrainMs`. */
export const memberRefreshMs = 5_000;
/** Minimum interval between the polls of an address after failures or hints. */
export const minMemberRefreshMs = 1_000;
const roundTripRefreshMs = 60_000;
/** If the requests that the Clerk abandons at a node exceed this size, it closes their connection. */
const maxAbandonedBytes = 256 * KiB;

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

/** What the view has observed at one endpoint. No other class can read or write this. */
interface Observations {
  /** The ID that the node there last reported. It is "removed" from that member's removal until the next report. */
  occupant: number | "unknown" | "removed";
  knowsLeader: boolean;
  /** Whether the node's last list had no cluster ID: it is new, or in C++-compatible mode. */
  hasNoCluster: boolean;
  /** This is Infinity unless the last poll on an open connection has succeeded, and no call has failed since. */
  roundTripMs: number;
  isPolling: boolean;
  polledAt: number;
}

const initial = {
  knowsLeader: true,
  hasNoCluster: false,
  roundTripMs: Infinity,
  isPolling: false,
  polledAt: -Infinity,
};

/**
 * What a Clerk knows about its cluster, and where it sends calls. Its endpoints are the configured addresses and those
 * in the newest member list. Every node forwards calls to the leader, so one reachable node is enough. The view prefers
 * the leader only because that saves a hop.
 *
 * The view learns from the outcomes of calls (`onServed`, `onRedirected`, `onFailed`) and from polls. A poll is one
 * ListMembers request, which finds the members and the leader, measures latency, and detects a dead connection.
 */
export class ClusterView {
  /** Where calls go first: the leader, if it is reachable. */
  current: Endpoint;
  list: MemberList | undefined;
  readonly cluster: KnownCluster;
  readonly #config: ViewConfig & EndpointConfig;
  readonly #onNewRoute: () => void;
  readonly #configured: readonly string[];
  #endpoints: readonly Endpoint[];
  readonly #observations = new WeakMap<Endpoint, Observations>();
  #refreshTimer: Timer | undefined;
  #isClosed = false;

  /** @param onNewRoute called when calls that have failed everywhere are worth retrying. */
  constructor(config: ViewConfig, onNewRoute: () => void) {
    this.cluster = new KnownCluster(config.pinnedId, config.onRestore, (it) => this.#isMember(it));
    this.#config = {
      ...config,
      onSilence: (endpoint) => this.#onSilence(endpoint),
      checkCluster: (endpoint) => (this.isChoosing ? this.#checkCluster(endpoint) : null),
    };
    this.#onNewRoute = onNewRoute;
    this.#endpoints = config.configured.map((address) => this.#createEndpoint(address));
    this.#configured = this.#endpoints.map(({ address }) => address);
    this.current = this.#endpoints[0]!;
  }

  /** Never empty. */
  get endpoints(): readonly Endpoint[] {
    return this.#endpoints;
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

  /** Does for a connection that might have led to a C++ node what `authenticate` does for any other. */
  async #checkCluster(endpoint: Endpoint): Promise<AttemptFailure | null> {
    const result = await new Promise<MemberList | AttemptFailure>((resolve) => {
      endpoint.stub.call!(ClusterMethods.ListMembers, {}, endpoint.patienceMs, (reply, failure) =>
        resolve(failure ?? readMembers(reply!)),
      );
    });
    if ("status" in result) return { ...result, sent: false };
    const problem =
      (await this.checkRivals(endpoint, result)) ?? this.cluster.checkList(result, endpoint);
    if (problem === null) {
      this.learn(endpoint, result);
      return null;
    }
    const { reason, message: text } = problem;
    return { status: RpcStatus.UNAVAILABLE, reason, text, sent: false };
  }

  // --- The state of an endpoint

  #createEndpoint(address: ClerkNode, occupant: Observations["occupant"] = "unknown"): Endpoint {
    const endpoint = new Endpoint(address, this.#config);
    this.#observations.set(endpoint, { ...initial, occupant });
    return endpoint;
  }

  #at(endpoint: Endpoint): Observations {
    return this.#observations.get(endpoint)!;
  }

  #getState(endpoint: Endpoint): EndpointState {
    const isMember = this.#isMember(endpoint);
    if (!isMember && this.#at(endpoint).occupant !== "unknown") return "outsider";
    // If there may be C++ nodes, polls open no connections. Only a call can then connect, so don't wait for a poll.
    const awaitsPoll = !this.mayHaveCppNodes && !endpoint.isConnected;
    if (awaitsPoll && !this.#configured.includes(endpoint.address)) return "discovered";
    return isMember ? "member" : "seed";
  }

  /** Whether the member list has the endpoint's address or its node's ID. Until there is a list, this is assumed. */
  #isMember(endpoint: Endpoint): boolean {
    if (this.list === undefined) return true;
    const [{ members }, { occupant }] = [this.list, this.#at(endpoint)];
    return members.some((it) => it.id === occupant || it.addresses.includes(endpoint.address));
  }

  /** A node that leaves calls waiting is only slow if it responds to polls and knows a leader. Otherwise it is stuck. */
  #isStuck(silent: Endpoint): boolean {
    const { isPolling, knowsLeader } = this.#at(silent);
    return isPolling || !silent.isConnected || !knowsLeader;
  }

  // --- Routing

  /** The endpoints that get calls. If none is in such a state, calls try all of them. */
  get candidates(): readonly Endpoint[] {
    const usable = this.#endpoints.filter((it) => ["member", "seed"].includes(this.#getState(it)));
    return usable.length > 0 ? usable : this.#endpoints;
  }

  /** Returns the first candidate from `start` on that has not been `tried`. */
  findUntried(start: Endpoint, tried: readonly Endpoint[]): Endpoint | undefined {
    const from = this.#endpoints.indexOf(start);
    const left = this.candidates.filter((it) => !tried.includes(it));
    return left.find((it) => this.#endpoints.indexOf(it) >= from) ?? left[0];
  }

  /** The member with the lowest latency so far. Reading this also renews the measurements that are missing or old. */
  get nearest(): Endpoint {
    let nearest = this.current;
    for (const it of this.#endpoints) {
      const { roundTripMs } = this.#at(it);
      this.#pollIfDue(it, roundTripMs === Infinity ? minMemberRefreshMs : roundTripRefreshMs);
      if (this.#at(it).roundTripMs < this.#at(nearest).roundTripMs && this.#isMember(it))
        nearest = it;
    }
    return nearest;
  }

  /** @param leaderId is set only if `endpoint` has forwarded the call. */
  onServed(endpoint: Endpoint, leaderId: number | undefined): void {
    this.#at(endpoint).knowsLeader = true;
    if (leaderId !== undefined) this.refresh();
    else if (endpoint !== this.current && this.#endpoints.includes(endpoint))
      this.current = endpoint;
  }

  /** @param leaderId the leader that `endpoint` has named, if any. */
  onRedirected(endpoint: Endpoint, leaderId: number | undefined): void {
    // A C++ node never names the leader, even if it knows one, so assume that it does.
    this.#at(endpoint).knowsLeader = leaderId !== undefined || endpoint.stub.protocolVersion === 1;
    this.onFailed(endpoint, leaderId);
  }

  /** When a node goes down, many calls fail on it, and only the first failure changes `current`. */
  onFailed(endpoint: Endpoint, leaderId?: number): void {
    this.#at(endpoint).roundTripMs = Infinity;
    if (endpoint === this.current) {
      const leader = leaderId === undefined ? undefined : this.find(leaderId);
      this.current = this.findUntried(leader ?? endpoint, [endpoint]) ?? endpoint;
    }
    this.refresh();
  }

  /** Polls a node that leaves calls waiting. If it is stuck, polls all nodes, so that `#route` can move the calls. */
  #onSilence(silent: Endpoint): void {
    for (const it of this.#isStuck(silent) ? this.#endpoints : [silent]) {
      if (this.knowsProtocol(it)) this.#pollIfDue(it, 0);
      else void it.negotiate().then(() => this.#pollIfDue(it, 0));
    }
  }

  /** Moves calls to `from`, which has just responded to a poll, if that is an improvement. */
  #route(from: Endpoint, { leader, reportedBy }: MemberList): void {
    if (!this.#isMember(from) || !this.#endpoints.includes(from)) return this.refresh();
    // Any member is better than a disconnected endpoint, and the leader is better than any other node.
    const isWorse = (it: Endpoint): boolean =>
      it !== from &&
      (!it.isConnected || (leader === reportedBy && this.#at(it).occupant !== leader));
    if (isWorse(this.current)) {
      this.current = from;
      this.#onNewRoute();
    }
    for (const it of this.#endpoints)
      if (it.isSilent && this.#isStuck(it) && isWorse(it)) this.#abandon(it);
    // Calls move on to the leader only once it has responded too, because it may be unreachable from here.
    const next = leader === undefined ? undefined : this.find(leader);
    if (next !== undefined && this.#at(next).occupant !== this.#at(this.current).occupant)
      this.#pollIfDue(next, minMemberRefreshMs);
  }

  /**
   * Makes the calls at `stuck` move on. Canceling them does not stop a large upload, because the cancellation is queued
   * behind it. The node would still forward that write, and the leader would replicate both it and its retry. Closing
   * the connection stops the upload. With TLS, the kernel still sends the part that it has already buffered.
   */
  #abandon(stuck: Endpoint): void {
    const isLarge = stuck.bytesInFlight > maxAbandonedBytes;
    stuck.abandon("no response");
    if (isLarge) this.cluster.disconnect(stuck, "no response");
  }

  // --- Polling

  /** Polls all endpoints, except those that were polled recently. */
  refresh(): void {
    for (const it of this.#endpoints) this.#pollIfDue(it, minMemberRefreshMs);
  }

  /** Asks for the cluster ID unless it is known. The reply precedes those of later calls to that node. */
  identify(endpoint: Endpoint): void {
    if (this.cluster.id === undefined) this.#pollIfDue(endpoint, 0);
  }

  /**
   * Polls all endpoints, including those that it discovers, until one list `isEnough` or `timeoutMs` has passed. Returns
   * the lists of this cluster.
   */
  survey(
    timeoutMs: number,
    isEnough: (list: MemberList) => boolean = () => false,
  ): Promise<MemberList[]> {
    const { environment } = this.#config;
    const until = environment.now() + timeoutMs;
    const asked = new Set<Endpoint>();
    const lists: MemberList[] = [];
    return new Promise((resolve) => {
      const finish = (): void => resolve(lists.filter((it) => it.clusterId === this.cluster.id));
      const ask = async (endpoint: Endpoint): Promise<void> => {
        asked.add(endpoint);
        const list = await this.fetchList(endpoint, until - environment.now());
        if (list === undefined) return;
        lists.push(list);
        if (isEnough(list)) finish();
        else await askAll();
      };
      const askAll = () => Promise.all(this.#endpoints.filter((it) => !asked.has(it)).map(ask));
      // Each request has a timeout, but the wait for `checkRivals` is not part of it.
      const waitMs = Math.min(timeoutMs, maxTimerMs);
      void (this.isChoosing ? settleWithin(environment, waitMs, [askAll()]) : askAll()).then(
        finish,
      );
    });
  }

  /**
   * Resolves to the node's own member list, or to undefined if it does not respond or belongs to another cluster.
   * @param timeoutMs by default, the time after which the connection is closed as dead.
   */
  fetchList(endpoint: Endpoint, timeoutMs?: number): Promise<MemberList | undefined> {
    const { environment } = this.#config;
    const { stub, isConnected, replies } = endpoint;
    const sentAt = environment.now();
    const waitMs = timeoutMs ?? endpoint.patienceMs;
    return new Promise((resolve) => {
      if (stub.call === undefined || stub.protocolVersion === 1 || this.#isClosed)
        return resolve(undefined);
      stub.call(ClusterMethods.ListMembers, {}, waitMs, (reply, failure) => {
        const isLate = failure?.status === RpcStatus.DEADLINE_EXCEEDED && timeoutMs === undefined;
        if (isLate && isConnected && endpoint.replies === replies)
          this.cluster.disconnect(endpoint, `no response for ${Math.round(waitMs)} ms`);
        this.#at(endpoint).roundTripMs =
          reply && isConnected ? environment.now() - sentAt : Infinity;
        if (reply === null) return resolve(undefined);
        const list = readMembers(reply);
        if (!this.isChoosing) return resolve(this.#follow(endpoint, list));
        void this.checkRivals(endpoint, list).then((problem) =>
          resolve(problem === null ? this.#follow(endpoint, list) : undefined),
        );
      });
    });
  }

  /** Learns from a polled list, and routes calls by it. Returns it, unless it belongs to another cluster. */
  #follow(from: Endpoint, list: MemberList): MemberList | undefined {
    if (!this.learn(from, list)) return undefined;
    this.#route(from, list);
    return list;
  }

  /** Starts a poll, unless one is in flight or has started within the last `intervalMs`. */
  #pollIfDue(endpoint: Endpoint, intervalMs: number): void {
    const observed = this.#at(endpoint);
    const now = this.#config.environment.now();
    if (observed.isPolling || now - observed.polledAt < intervalMs) return;
    // A new connection may lead to a C++ node, which would never respond, so the poll would block that connection.
    if (!this.knowsProtocol(endpoint)) return;
    observed.polledAt = now;
    inBackground(() => void this.#poll(endpoint, { mayReconnect: intervalMs > 0 }));
  }

  async #poll(endpoint: Endpoint, { mayReconnect }: { mayReconnect: boolean }): Promise<void> {
    const observed = this.#at(endpoint);
    const wasConnected = endpoint.isConnected;
    observed.isPolling = true;
    const list = await this.fetchList(endpoint);
    observed.isPolling = false;
    if (list === undefined) {
      const members = this.#endpoints.filter((it) => this.#isMember(it));
      if (members.every((it) => !it.isConnected)) this.cluster.markUnreachable();
      if (endpoint === this.current) this.refresh();
    } else if (!wasConnected) {
      // This poll had to connect first, so it has not measured the latency. The next one is due at once.
      observed.polledAt = -Infinity;
    } else if (mayReconnect && this.#isMisrouted(endpoint, list)) this.cluster.drain(endpoint);
  }

  /** Whether a new connection may lead to a better node, after a DNS update or through a load balancer. */
  #isMisrouted({ address }: Endpoint, { members, leader, reportedBy }: MemberList): boolean {
    const owners = members.filter(({ addresses }) => addresses.includes(address));
    return owners.length > 0 ? owners.every(({ id }) => id !== reportedBy) : leader === undefined;
  }

  /** Polls `current` periodically. Each round also polls another node, because `current` may not report its own removal. */
  #refreshLater(round: number): void {
    this.#refreshTimer = this.#config.environment.setTimer(memberRefreshMs, () => {
      this.#refreshLater(round + 1);
      const others = this.#endpoints.filter((it) => it !== this.current);
      const witness = others[round % others.length] ?? this.current;
      for (const it of [this.current, witness]) this.#pollIfDue(it, minMemberRefreshMs);
    });
    this.#refreshTimer.setRef?.(false);
  }

  // --- The member list

  /** Records the list of the node at `from`. Returns false if it belongs to another cluster. */
  learn(from: Endpoint, list: MemberList): boolean {
    if (this.#isClosed || !this.cluster.learn(list, from)) return false;
    this.#at(from).occupant = list.reportedBy;
    this.#at(from).knowsLeader = list.leader !== undefined;
    if (this.#refreshTimer === undefined) this.#refreshLater(0);
    // Log indexes start over in a restored cluster, so they only order the lists of one cluster ID.
    const isNewest =
      list.clusterId !== this.list?.clusterId || list.index >= (this.list?.index ?? 0);
    if (isNewest && list.members.length > 0) this.#adopt(list);
    return true;
  }

  /** Replaces the member list, adds endpoints for its new addresses, and closes those of removed members. */
  #adopt(list: MemberList): void {
    const { accepts } = this.#config;
    const before = this.#endpoints;
    const isSameCluster = this.list !== undefined && this.list.clusterId === list.clusterId;
    const former = isSameCluster ? before.filter((it) => this.#isMember(it)) : [];
    this.list = list;
    const listed = list.members.flatMap(({ addresses }) => addresses);
    const kept = before.flatMap((it) => {
      if (!this.#configured.includes(it.address)) return listed.includes(it.address) ? it : [];
      const isRemoved = former.includes(it) && !this.#isMember(it);
      if (!isRemoved) return it;
      // A new member may take over a configured address, so a new endpoint keeps polling it as an outsider.
      const address = parseAddress(it.address)!;
      return accepts(address, true) ? this.#createEndpoint(address, "removed") : [];
    });
    for (const address of listed.flatMap((text) => parseAddress(text) ?? [])) {
      const isKnown = kept.some((it) => it.address === formatAddress(address));
      if (!isKnown && accepts(address, false)) kept.push(this.#createEndpoint(address));
    }
    if (kept.length === 0) return;
    this.#endpoints = kept;
    for (const old of before.filter((it) => !kept.includes(it))) {
      this.onFailed(old);
      old.close();
    }
  }

  /** Says why the cluster can't serve calls, if its nodes know. */
  diagnose(): string | undefined {
    const connected = this.#endpoints.filter((it) => it.isConnected && !this.#at(it).knowsLeader);
    if (connected.length === 0) return undefined;
    const voters = this.list?.members.filter(({ role }) => role !== "learner").length;
    const quorum = voters ? ` (${(voters >> 1) + 1} of ${voters} voters)` : "";
    return `${connected.map((it) => it.name).join(", ")} reports no leader: the cluster needs a quorum${quorum} to elect one (see "${getDocsCommand("no-leader")}")`;
  }

  /** Stops polling, and closes the connections once their calls have completed. The next call undoes this. */
  suspend(): void {
    this.#refreshTimer?.();
    this.#refreshTimer = undefined;
    for (const it of this.#endpoints) this.cluster.drain(it);
  }

  close(): void {
    this.#isClosed = true;
    this.#config.rivals?.close();
    this.#refreshTimer?.();
    for (const it of this.#endpoints) it.close();
  }
}
