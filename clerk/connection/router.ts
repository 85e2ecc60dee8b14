import { inBackground } from "../../lib/background.js";
import { KiB } from "../../lib/bytes.js";
import {
  maxTimerMs,
  settleWithin,
  type ClerkEnvironment,
  type Timer,
} from "../../lib/environment.js";
import { ClusterMethods } from "../../proto/index.js";
import { RpcStatus } from "../../rpc/status.js";
import { ClusterView, type ViewConfig } from "./clusterView.js";
import type { Endpoint } from "./endpoint.js";
import { readMembers, type MemberList } from "./memberList.js";
import type { AttemptFailure } from "./serverNode.js";

/** Polling interval of the member list. Must be shorter than the server's `removedNodeDrainMs`. */
export const memberRefreshMs = 5_000;
/** Minimum interval between the polls of an address after failures or hints. */
export const minMemberRefreshMs = 1_000;
const roundTripRefreshMs = 60_000;
/** If the requests that the Clerk abandons at a node exceed this size, it closes their connection. */
const maxAbandonedBytes = 256 * KiB;

interface PollState {
  /** This is Infinity unless the last poll on an open connection has succeeded, and no call has failed since. */
  roundTripMs: number;
  isPolling: boolean;
  polledAt: number;
}

/**
 * Decides where a Clerk sends its calls. Every node forwards calls to the leader, so one reachable node is enough. The
 * router prefers the leader only because that saves a hop.
 *
 * The router learns from the outcomes of calls (`onServed`, `onRedirected`, `onFailed`) and from polls. A poll is one
 * ListMembers request, which finds the members and the leader, measures latency, and detects a dead connection.
 */
export class Router {
  /** Where calls go first: the leader, if it is reachable. */
  current: Endpoint;
  readonly view: ClusterView;
  readonly #environment: ClerkEnvironment;
  readonly #onNewRoute: () => void;
  readonly #polls = new WeakMap<Endpoint, PollState>();
  #refreshTimer: Timer | undefined;
  #isClosed = false;

  /** @param onNewRoute called when calls that have failed everywhere are worth retrying. */
  constructor(config: ViewConfig, onNewRoute: () => void) {
    this.#environment = config.environment;
    this.#onNewRoute = onNewRoute;
    this.view = new ClusterView({
      ...config,
      onSilence: (endpoint) => this.#onSilence(endpoint),
      checkCluster: (endpoint) => (this.view.isChoosing ? this.#checkCluster(endpoint) : null),
    });
    this.current = this.view.endpoints[0]!;
  }

  // --- Routing

  /** Returns the first candidate from `start` on that has not been `tried`. */
  findUntried(start: Endpoint, tried: readonly Endpoint[]): Endpoint | undefined {
    const from = this.view.endpoints.indexOf(start);
    const left = this.view.candidates.filter((it) => !tried.includes(it));
    return left.find((it) => this.view.endpoints.indexOf(it) >= from) ?? left[0];
  }

  /** The member with the lowest latency so far. Reading this also renews the measurements that are missing or old. */
  get nearest(): Endpoint {
    let nearest = this.current;
    for (const it of this.view.endpoints) {
      const { roundTripMs } = this.#getPoll(it);
      this.#pollIfDue(it, roundTripMs === Infinity ? minMemberRefreshMs : roundTripRefreshMs);
      const isNearer = this.#getPoll(it).roundTripMs < this.#getPoll(nearest).roundTripMs;
      if (isNearer && this.view.isMember(it)) nearest = it;
    }
    return nearest;
  }

  /** @param leaderId is set only if `endpoint` has forwarded the call. */
  onServed(endpoint: Endpoint, leaderId: number | undefined): void {
    this.view.setKnowsLeader(endpoint, true);
    if (leaderId !== undefined) this.refresh();
    else if (endpoint !== this.current && this.view.endpoints.includes(endpoint))
      this.current = endpoint;
  }

  /** @param leaderId the leader that `endpoint` has named, if any. */
  onRedirected(endpoint: Endpoint, leaderId: number | undefined): void {
    // A C++ node never names the leader, even if it knows one, so assume that it does.
    const knowsLeader = leaderId !== undefined || endpoint.stub.protocolVersion === 1;
    this.view.setKnowsLeader(endpoint, knowsLeader);
    this.onFailed(endpoint, leaderId);
  }

  /** When a node goes down, many calls fail on it, and only the first failure changes `current`. */
  onFailed(endpoint: Endpoint, leaderId?: number): void {
    this.#getPoll(endpoint).roundTripMs = Infinity;
    if (endpoint === this.current) {
      const leader = leaderId === undefined ? undefined : this.view.find(leaderId);
      this.current = this.findUntried(leader ?? endpoint, [endpoint]) ?? endpoint;
    }
    this.refresh();
  }

  /** A node that leaves calls waiting is only slow if it responds to polls and knows a leader. Otherwise it is stuck. */
  #isStuck(silent: Endpoint): boolean {
    return this.#getPoll(silent).isPolling || !silent.isConnected || !this.view.knowsLeader(silent);
  }

  /** Polls a node that leaves calls waiting. If it is stuck, polls all nodes, so that `#route` can move the calls. */
  #onSilence(silent: Endpoint): void {
    for (const it of this.#isStuck(silent) ? this.view.endpoints : [silent]) {
      if (this.view.knowsProtocol(it)) this.#pollIfDue(it, 0);
      else void it.negotiate().then(() => this.#pollIfDue(it, 0));
    }
  }

  /** Moves calls to `from`, which has just responded to a poll, if that is an improvement. */
  #route(from: Endpoint, { leader, reportedBy }: MemberList): void {
    if (!this.view.isMember(from) || !this.view.endpoints.includes(from)) return this.refresh();
    // Any member is better than a disconnected endpoint, and the leader is better than any other node.
    const isWorse = (it: Endpoint): boolean =>
      it !== from &&
      (!it.isConnected || (leader === reportedBy && this.view.getOccupant(it) !== leader));
    if (isWorse(this.current)) {
      this.current = from;
      this.#onNewRoute();
    }
    for (const it of this.view.endpoints)
      if (it.isSilent && this.#isStuck(it) && isWorse(it)) this.#abandon(it);
    // Calls move on to the leader only once it has responded too, because it may be unreachable from here.
    const next = leader === undefined ? undefined : this.view.find(leader);
    if (next !== undefined && this.view.getOccupant(next) !== this.view.getOccupant(this.current))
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
    if (isLarge) this.view.cluster.disconnect(stuck, "no response");
  }

  // --- Polling

  #getPoll(endpoint: Endpoint): PollState {
    if (!this.#polls.has(endpoint))
      this.#polls.set(endpoint, { roundTripMs: Infinity, isPolling: false, polledAt: -Infinity });
    return this.#polls.get(endpoint)!;
  }

  /** Polls all endpoints, except those that were polled recently. */
  refresh(): void {
    for (const it of this.view.endpoints) this.#pollIfDue(it, minMemberRefreshMs);
  }

  /** Asks for the cluster ID unless it is known. The reply precedes those of later calls to that node. */
  identify(endpoint: Endpoint): void {
    if (this.view.cluster.id === undefined) this.#pollIfDue(endpoint, 0);
  }

  /**
   * Polls all endpoints, including those that it discovers, until one list `isEnough` or `timeoutMs` has passed. Returns
   * the lists of this cluster.
   */
  survey(
    timeoutMs: number,
    isEnough: (list: MemberList) => boolean = () => false,
  ): Promise<MemberList[]> {
    const environment = this.#environment;
    const until = environment.now() + timeoutMs;
    const asked = new Set<Endpoint>();
    const lists: MemberList[] = [];
    return new Promise((resolve) => {
      const finish = (): void =>
        resolve(lists.filter((it) => it.clusterId === this.view.cluster.id));
      const ask = async (endpoint: Endpoint): Promise<void> => {
        asked.add(endpoint);
        const list = await this.fetchList(endpoint, until - environment.now());
        if (list === undefined) return;
        lists.push(list);
        if (isEnough(list)) finish();
        else await askAll();
      };
      const askAll = () => Promise.all(this.view.endpoints.filter((it) => !asked.has(it)).map(ask));
      // Each request has a timeout, but the wait for `checkRivals` is not part of it.
      const waitMs = Math.min(timeoutMs, maxTimerMs);
      void (this.view.isChoosing ? settleWithin(environment, waitMs, [askAll()]) : askAll()).then(
        finish,
      );
    });
  }

  /**
   * Resolves to the node's own member list, or to undefined if it does not respond or belongs to another cluster.
   * @param timeoutMs by default, the time after which the connection is closed as dead.
   */
  fetchList(endpoint: Endpoint, timeoutMs?: number): Promise<MemberList | undefined> {
    const environment = this.#environment;
    const { stub, isConnected, replies } = endpoint;
    const sentAt = environment.now();
    const waitMs = timeoutMs ?? endpoint.patienceMs;
    return new Promise((resolve) => {
      if (stub.call === undefined || stub.protocolVersion === 1 || this.#isClosed)
        return resolve(undefined);
      stub.call(ClusterMethods.ListMembers, {}, waitMs, (reply, failure) => {
        const isLate = failure?.status === RpcStatus.DEADLINE_EXCEEDED && timeoutMs === undefined;
        if (isLate && isConnected && endpoint.replies === replies)
          this.view.cluster.disconnect(endpoint, `no response for ${Math.round(waitMs)} ms`);
        this.#getPoll(endpoint).roundTripMs =
          reply && isConnected ? environment.now() - sentAt : Infinity;
        if (reply === null) return resolve(undefined);
        const list = readMembers(reply);
        if (!this.view.isChoosing) return resolve(this.#follow(endpoint, list));
        void this.view
          .checkRivals(endpoint, list)
          .then((problem) => resolve(problem === null ? this.#follow(endpoint, list) : undefined));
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
    const poll = this.#getPoll(endpoint);
    const now = this.#environment.now();
    if (poll.isPolling || now - poll.polledAt < intervalMs) return;
    // A new connection may lead to a C++ node, which would never respond, so the poll would block that connection.
    if (!this.view.knowsProtocol(endpoint)) return;
    poll.polledAt = now;
    inBackground(() => void this.#poll(endpoint, { mayReconnect: intervalMs > 0 }));
  }

  async #poll(endpoint: Endpoint, { mayReconnect }: { mayReconnect: boolean }): Promise<void> {
    const poll = this.#getPoll(endpoint);
    const wasConnected = endpoint.isConnected;
    poll.isPolling = true;
    const list = await this.fetchList(endpoint);
    poll.isPolling = false;
    if (list === undefined) {
      const members = this.view.endpoints.filter((it) => this.view.isMember(it));
      if (members.every((it) => !it.isConnected)) this.view.cluster.markUnreachable();
      if (endpoint === this.current) this.refresh();
    } else if (!wasConnected) {
      // This poll had to connect first, so it has not measured the latency. The next one is due at once.
      poll.polledAt = -Infinity;
    } else if (mayReconnect && this.#isMisrouted(endpoint, list)) this.view.cluster.drain(endpoint);
  }

  /** Whether a new connection may lead to a better node, after a DNS update or through a load balancer. */
  #isMisrouted({ address }: Endpoint, { members, leader, reportedBy }: MemberList): boolean {
    const owners = members.filter(({ addresses }) => addresses.includes(address));
    return owners.length > 0 ? owners.every(({ id }) => id !== reportedBy) : leader === undefined;
  }

  /** Polls `current` periodically. Each round also polls another node, because `current` may not report its own removal. */
  #refreshLater(round: number): void {
    this.#refreshTimer = this.#environment.setTimer(memberRefreshMs, () => {
      this.#refreshLater(round + 1);
      const others = this.view.endpoints.filter((it) => it !== this.current);
      const witness = others[round % others.length] ?? this.current;
      for (const it of [this.current, witness]) this.#pollIfDue(it, minMemberRefreshMs);
    });
    this.#refreshTimer.setRef?.(false);
  }

  // --- Learning from member lists

  /** Records the list of the node at `from`. Returns false if it belongs to another cluster. */
  learn(from: Endpoint, list: MemberList): boolean {
    if (this.#isClosed || !this.view.recordSender(from, list)) return false;
    if (this.#refreshTimer === undefined) this.#refreshLater(0);
    for (const removed of this.view.adopt(list)) {
      this.onFailed(removed);
      removed.close();
    }
    return true;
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
      (await this.view.checkRivals(endpoint, result)) ??
      this.view.cluster.checkList(result, endpoint);
    if (problem === null) {
      this.learn(endpoint, result);
      return null;
    }
    const { reason, message: text } = problem;
    return { status: RpcStatus.UNAVAILABLE, reason, text, sent: false };
  }

  /** Stops polling, and closes the connections once their calls have completed. The next call undoes this. */
  suspend(): void {
    this.#refreshTimer?.();
    this.#refreshTimer = undefined;
    for (const it of this.view.endpoints) this.view.cluster.drain(it);
  }

  close(): void {
    this.#isClosed = true;
    this.#refreshTimer?.();
    this.view.close();
  }
}
