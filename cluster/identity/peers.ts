import { formatAddress, parseAddress } from "../../lib/address.js";
import { realEnvironment, type Environment, type Timer } from "../../lib/environment.js";
import type { Logger } from "../../lib/logger.js";
import type { ServerAddress, ClientTlsOptions } from "../../rpc/index.js";
import { MprpcChannel } from "../../rpc/mprpcChannel.js";
import {
  nativeVersion,
  getVoterIds,
  withoutSecrets,
  type Member,
  type Members,
} from "../../raft/core/index.js";
import type { Raft } from "../../raft/raft.js";
import type { RaftPeer } from "../../raft/raftPeer.js";
import {
  RaftRpcUtil,
  type PeerOptions,
  type RaftRpcUtilOptions,
  type NodeHandshakeOptions,
} from "../../raft/raftRpcUtil/index.js";
import {
  chooseCluster,
  getNodeName,
  withIdentities,
  type BootstrapMode,
  type Report,
} from "./bootstrap.js";
import type { MemberState } from "./memberFile.js";
import { NodeHandshake } from "../../raft/handshake/nodeHandshake.js";
import type { Contact, Introduction } from "../../raft/handshake/nodeHello.js";
import { isRevoked, PeerDirectory, type Peer } from "../../raft/handshake/peerDirectory.js";
import type { Problem } from "../../proto/problem.js";
import { SplitBrainError } from "../../lib/splitBrainError.js";
import { describeOtherCluster, findConflict, identify, type Conflict } from "./splitBrain.js";

/** Probe intervals, which double with each round: without a cluster, and in a cluster without a leader. */
const withoutCluster = { minMs: 50, maxMs: 1_000 };
const withoutLeader = { minMs: 1_000, maxMs: 8_000 };
/** How long the report of a peer that was not dialed stays valid. A peer that is still there renews it sooner. */
const reportMs = 20_000;
const maxReports = 128;
/** How long a node without a cluster waits for unresponsive peers before it decides. */
const patienceMs = 2_000;
/** Interval at which the leader proposes the addresses and certificates that members have reported. */
const updateIntervalMs = 1_000;

/** Interval between searches for a second history. Evidence that is not renewed expires after two of them. */
const surveyIntervalMs = 5_000;

export interface PeersConfig extends Pick<
  NodeHandshakeOptions,
  "allowPlaintext" | "me" | "application" | "version" | "storageQuota" | "readRevocationList"
> {
  readonly raft: Raft;
  readonly state: MemberState;
  /** Writes the member file. Calls never overlap. */
  readonly save: (state: MemberState) => Promise<void>;
  /** The members in the config file. */
  readonly listed: Members;
  readonly mode: BootstrapMode;
  /** The only cluster that this node may join. Default: any. */
  readonly clusterId?: string | undefined;
  /** This node's advertised addresses. */
  readonly addresses: readonly string[];
  /** Addresses to probe, in addition to the members', while there is no leader. */
  readonly seeds: readonly ServerAddress[];
  /** The ID in this node's certificate, if it has one. */
  readonly certificateId?: string | undefined;
  readonly options: Omit<PeerOptions, "credentials">;
  /** Creates the stub for a peer. Default: a `RaftRpcUtil`. */
  readonly connect?: ((node: number, options: RaftRpcUtilOptions) => RaftPeer) | undefined;
  /** Called once a majority of the other voters report that this node was removed. */
  readonly onRemoved: () => void;
  /** Called when `splitBrain` becomes defined. */
  readonly onSplitBrain?: ((error: SplitBrainError) => void) | undefined;
  /** Called if the member file can't be written. */
  readonly onFailure: (error: Error) => void;
  readonly environment?: Environment;
  readonly log: Logger;
}

/** A node's relationship to its peers: it finds its cluster, connects to the members, and follows their changes. */
export class Peers {
  readonly directory: PeerDirectory;
  /** Must be registered with the node's `RpcProvider`. */
  readonly handshake: NodeHandshake;
  readonly #config: PeersConfig;
  readonly #environment: Environment;
  readonly #stubs = new Map<number, RaftPeer>();
  /** The incarnation of each member that its stub last connected to. */
  readonly #incarnations = new Map<number, string | undefined>();
  /** The probes in progress, and the node that last answered each, by member ID or seed address. */
  readonly #probes = new Map<number | string, MprpcChannel>();
  readonly #answers = new Map<number | string, Peer | null>();
  /** The key that last answered each target. What it has said about removals still counts after it has gone away. */
  readonly #witnesses = new Map<number | string, string>();
  /** The latest introductions by public key, while this node has no cluster. */
  readonly #reports = new Map<string, Omit<Report, "isDialed"> & { readonly at: number }>();
  /** Reported by members, and not yet in the log. */
  readonly #certificates = new Map<number, string>();
  /** The members that report this node's removal. */
  readonly #accusers = new Set<number>();
  #state: "starting" | "running" | "adopting" | "removed" | "stopped" = "starting";
  #saved: Promise<void> = Promise.resolve();
  #startedAt = 0;
  /** The latest reason for waiting, which is reported once it has lasted for `patienceMs`. */
  #obstacle = { text: "", since: 0 };
  #waitingFor: Problem | undefined;
  #probeTimer: Timer | undefined;
  #updateTimer: Timer | undefined;
  #surveyTimer: Timer | undefined;
  #splitBrain: { readonly evidence: string; readonly until: number } | undefined;

  constructor(config: PeersConfig) {
    const { me, state, listed, addresses, raft, certificateId } = config;
    this.#config = config;
    this.#environment = config.environment ?? realEnvironment;
    const isCppCompatible = (): boolean =>
      raft.knownVersion < nativeVersion || (raft.isRunning && raft.status().lastLogIndex > 0);
    this.directory = new PeerDirectory(me, state.members ?? listed, addresses, isCppCompatible);
    this.directory.addAddresses(listed);
    if (certificateId !== undefined) this.#certificates.set(me, certificateId);
    this.handshake = new NodeHandshake({
      ...config,
      memberKey: state.key,
      directory: this.directory,
      introduce: (peer) => this.#introduce(peer),
      onPeer: (...args) => this.#onPeer(...args),
      onOtherCluster: (id) =>
        this.#reportSplitBrain(
          describeOtherCluster("a node that dials this address", id, this.directory.clusterId!),
        ),
    });
  }

  get tls(): ClientTlsOptions | undefined {
    return this.#config.options.tls;
  }

  /** What this node is waiting for while it has no cluster. */
  get waitingFor(): Problem | undefined {
    return this.directory.clusterId === undefined ? this.#waitingFor : undefined;
  }

  /** Implements `RaftConfig.connect`. Raft closes the stub when the peer is removed from the cluster. */
  connect(id: number): RaftPeer {
    const { options, connect } = this.#config;
    const peerOptions = {
      ...options,
      addresses: () => this.directory.getAddresses(id),
      credentials: this.handshake.credentialsFor(id, {
        onConnected: ({ incarnation }) => this.#incarnations.set(id, incarnation),
      }),
    };
    const stub = connect?.(id, peerOptions) ?? new RaftRpcUtil(peerOptions);
    this.#stubs.set(id, stub);
    return stub;
  }

  /** Call after `Raft.init`, except in a cluster with C++ nodes, whose membership is fixed. */
  start(): void {
    const { raft, state } = this.#config;
    this.#state = "running";
    this.#startedAt = this.#environment.now();
    if (state.members === null) this.#discover(withoutCluster.minMs);
    else {
      raft.bootstrap(state.members);
      this.#scheduleDiscovery(withoutLeader.minMs);
    }
    this.#proposeUpdatesLater();
    this.#surveyLater();
  }

  /** Implements `Raft.onMembers`. */
  followLog(): void {
    const { members, committedMembers } = this.#config.raft;
    const before = members.members.map(({ id }) => this.directory.find(id));
    this.directory.setLogged(members);
    if (committedMembers.index > 0 && this.directory.commit(committedMembers))
      void this.#save(committedMembers);
    for (const known of [this.#stubs, this.#incarnations, this.#certificates])
      for (const id of known.keys())
        if (!members.members.some((it) => it.id === id)) known.delete(id);
    // An open connection may lead to the key that was just replaced.
    for (const old of before)
      if (old?.publicKey !== undefined && old.publicKey !== this.directory.find(old.id)?.publicKey)
        this.#stubs.get(old.id)?.reconnect?.();
  }

  /** Reopens all connections to peers, which authenticates them again. */
  reconnect(): void {
    if (this.#state !== "stopped") for (const stub of this.#stubs.values()) stub.reconnect?.();
  }

  /** Resolves when the member file is no longer being written. */
  stop(): Promise<void> {
    this.#state = "stopped";
    this.#probeTimer?.();
    this.#updateTimer?.();
    this.#surveyTimer?.();
    for (const channel of this.#probes.values()) channel.close();
    return this.#saved;
  }

  // --- Split brain

  /** Current evidence of a second history, if there is any. */
  get splitBrain(): string | undefined {
    const { evidence, until = 0 } = this.#splitBrain ?? {};
    return this.#environment.now() < until ? evidence : undefined;
  }

  /** @throws SplitBrainError if the peers prove that this node must not start. */
  async checkMayStart(): Promise<void> {
    const conflict = await this.#survey(this.directory.committed.members);
    if (conflict?.preventsStart === true) throw new SplitBrainError(conflict.evidence);
    if (conflict !== undefined) this.#reportSplitBrain(conflict.evidence);
  }

  /** Only a leader keeps searching, and skips the members that follow it. */
  #surveyLater(): void {
    const { raft } = this.#config;
    const survey = async (): Promise<void> => {
      const silent = raft.status().followers.filter((it) => !raft.isResponsive(it));
      if (silent.length === 0 && raft.members.members.length > 1) return;
      const conflict = await this.#survey(
        silent.flatMap(({ id }) => this.directory.find(id) ?? []),
      );
      if (conflict !== undefined) this.#reportSplitBrain(conflict.evidence);
    };
    this.#surveyTimer = this.#setTimer(surveyIntervalMs, () => {
      this.#surveyLater();
      void survey();
    });
  }

  /** Asks as a non-member, so that nodes of any cluster answer, and none mistakes a copy for the member that has moved. */
  async #survey(members: readonly Member[]): Promise<Conflict | undefined> {
    const { raft, seeds, application, allowPlaintext = false, readRevocationList } = this.#config;
    const { directory } = this;
    if (directory.clusterId === undefined) return undefined;
    const addresses = new Set([
      ...seeds.map(({ host, port }) => formatAddress(host, port)),
      ...members.flatMap((it) => it.addresses),
    ]);
    const handshake = new NodeHandshake({
      me: -1,
      application,
      allowPlaintext,
      knownVersion: raft.knownVersion,
      onPeer({ certificateId = "" }) {
        if (
          directory.isCertificateRevoked(certificateId) ||
          readRevocationList?.().has(certificateId)
        )
          throw new Error("a removed node proves nothing");
      },
    });
    const found = new Map<string, Peer>();
    const ask = async (address: string): Promise<void> => {
      const peer = await identify(address, handshake, this.tls);
      if (peer !== undefined) found.set(address, peer);
    };
    await Promise.all(Array.from(addresses, ask));
    return findConflict(
      { ...this.#self, incarnation: this.handshake.incarnation },
      directory.committed,
      found,
    );
  }

  #reportSplitBrain(evidence: string): void {
    const { me, log, onSplitBrain } = this.#config;
    const isNew = this.splitBrain === undefined;
    this.#splitBrain = { evidence, until: this.#environment.now() + 2 * surveyIntervalMs };
    if (!isNew || this.#state === "stopped") return;
    const error = new SplitBrainError(evidence);
    log.error({ node: me }, error.message);
    onSplitBrain?.(error);
  }

  // --- Introductions

  get #self(): Omit<Peer, "secret" | "secretNumber" | "knownVersion"> {
    const { me, state, certificateId } = this.#config;
    const { clusterId, isCppCompatible } = this.directory;
    return { id: me, publicKey: state.key.publicKey, certificateId, clusterId, isCppCompatible };
  }

  #introduce(to: Peer): Introduction {
    const { directory } = this;
    const { addresses } = this.#config;
    if (directory.clusterId === undefined) {
      const knowsCluster = this.#freshReports.some(({ peer }) => peer.clusterId !== undefined);
      return { addresses, members: this.#mode === "never" || knowsCluster ? null : this.#listed };
    }
    const { committed } = directory;
    const members = committed.members.map((member) => ({
      ...member,
      addresses: directory.getAddressTexts(member.id),
    }));
    // A member that has yet to adopt the cluster needs the secrets to recognize a leader that joins later.
    const isAdopting =
      to.clusterId === undefined &&
      members.some(({ id, publicKey }) => id === to.id && publicKey === to.publicKey) &&
      directory.checkCertificate(to) === null;
    return {
      addresses,
      members: isAdopting ? committed : withoutSecrets({ ...committed, members }),
    };
  }

  #onPeer(peer: Peer, introduction: Introduction, contact: Contact, dialed?: string): void {
    if (this.#state !== "running" || peer.id < 0) return;
    if (this.directory.isCertificateRevoked(peer.certificateId ?? "")) return;
    if (this.directory.clusterId === undefined) this.#addReport(peer, introduction);
    else if (peer.clusterId === undefined) this.#onEmptyNode(peer, introduction, contact, dialed);
    else if (this.directory.check(peer) === null) this.#onMember(peer, introduction, contact);
  }

  #onMember(peer: Peer, { addresses, members }: Introduction, contact: Contact): void {
    const { directory } = this;
    const { id, certificateId } = peer;
    if (certificateId !== undefined && directory.find(id))
      this.#certificates.set(id, certificateId);
    if (members !== null) directory.addAddresses(members);
    const hasMoved = directory.setAdvertisedAddresses(id, addresses) && contact !== "member";
    // If its machine has vanished, the connections to the old process still look open.
    const hasRestarted =
      contact === "inbound" &&
      (this.#incarnations.get(id) ?? peer.incarnation) !== peer.incarnation;
    if (hasMoved || hasRestarted) {
      this.#incarnations.delete(id);
      this.#stubs.get(id)?.reconnect?.();
    }
    const isNewer = members !== null && members.index > directory.committed.index;
    if (isNewer && isRevoked(members, this.#self)) this.#onAccused(id);
  }

  /**
   * A removed node does not receive the entry that removes it, so it relies on its peers. One report is not enough: a
   * lagging node may still trust a peer that has been removed itself.
   */
  #onAccused(by: number): void {
    const { me, onRemoved } = this.#config;
    this.#accusers.add(by);
    const others = getVoterIds(this.directory.committed).filter((id) => id !== me);
    if (2 * others.filter((id) => this.#accusers.has(id)).length <= others.length) return;
    this.#state = "removed";
    onRemoved();
  }

  /**
   * Handles a node without a cluster that claims a member's ID. It has no key that the cluster knows, so it must have the
   * member's certificate or, if there is none, be found at the member's current address.
   */
  #onEmptyNode(peer: Peer, { addresses }: Introduction, contact: Contact, dialed?: string): void {
    const { directory } = this;
    const { id, publicKey, certificateId } = peer;
    const member = directory.find(id);
    if (member === undefined || directory.checkCertificate(peer) !== null) return;
    // A log from C++-compatible mode may belong to any history.
    if (member.publicKey === publicKey || peer.isCppCompatible) return;
    const needsCertificate =
      member.certificateId !== undefined && this.#config.certificateId !== undefined;
    if (needsCertificate && certificateId === undefined) return;
    if (contact === "member" && (needsCertificate || isCurrentAddress(member, dialed))) {
      // The old key can't help to commit its replacement. Without a quorum of the others, the entry would block the
      // cluster even if the old directory came back. If nothing is proposed now, the next handshake tries again.
      return this.#config.raft.readIndex((index) => {
        if (index >= 0) this.#proposeUpdates(peer);
      });
    }
    if (needsCertificate) directory.addAddresses({ members: [{ id, addresses }] });
    if (this.#config.raft.getState().isLeader) this.#config.raft.nodeConnected(id);
  }

  // --- Updates to the member list

  #proposeUpdatesLater(): void {
    this.#updateTimer = this.#setTimer(updateIntervalMs, () => {
      this.#proposeUpdatesLater();
      this.#proposeUpdates();
    });
  }

  /**
   * Raft rejects the proposal while another change is in progress. It is retried on the next interval.
   * @param emptyNode a member with a new key.
   */
  #proposeUpdates(emptyNode?: Peer): void {
    const { raft, log } = this.#config;
    if (!raft.getState().isLeader || raft.members.index === 0) return;
    const current = raft.members;
    const members = current.members.map((member) => this.#getUpdated(member, emptyNode));
    if (JSON.stringify(members) === JSON.stringify(current.members)) return;
    if (typeof raft.changeMembers({ ...current, members }) !== "number") return;
    for (const [at, { id, publicKey }] of members.entries())
      if (publicKey !== current.members[at]!.publicKey)
        log.warn({ node: id }, `node ${id} has a new data directory: recording its new member key`);
  }

  #getUpdated(member: Member, emptyNode: Peer | undefined): Member {
    const { id } = member;
    const addresses = this.directory.getAdvertisedAddresses(id) ?? member.addresses;
    const certificateId = member.certificateId ?? this.#certificates.get(id);
    return {
      ...member,
      addresses,
      ...(certificateId !== undefined && { certificateId }),
      ...(id === emptyNode?.id && { publicKey: emptyNode.publicKey }),
    };
  }

  // --- Discovery

  /**
   * Probes the members and the seeds while there is no cluster or no leader. This succeeds as long as each member can
   * reach one other, even if all addresses have changed. It also lets a node detect that it has been removed.
   */
  #discover(waitMs: number): void {
    const { raft, seeds } = this.#config;
    const hasCluster = this.directory.clusterId !== undefined;
    const { minMs, maxMs } = hasCluster ? withoutLeader : withoutCluster;
    if (hasCluster && raft.hasSettledLeader) return this.#scheduleDiscovery(minMs);
    for (const seed of seeds) this.#probe(formatAddress(seed.host, seed.port), () => [seed]);
    for (const id of this.#stubs.keys()) this.#probeMember(id);
    this.#scheduleDiscovery(Math.min(2 * waitMs, maxMs));
    this.#decide();
  }

  #scheduleDiscovery(ms: number): void {
    this.#probeTimer?.();
    this.#probeTimer = this.#setTimer(ms, () => this.#discover(ms));
  }

  #probeMember(id: number): void {
    this.#probe(id, () => this.directory.getAddresses(id));
  }

  /** Connects only to perform the handshake. @param target a member ID or a seed address. */
  #probe(target: number | string, addresses: () => readonly ServerAddress[]): void {
    if (this.#probes.has(target)) return;
    const { tls } = this;
    let answer: Peer | null = null;
    const credentials = this.handshake.credentialsFor(typeof target === "number" ? target : null, {
      onProbed: (peer) => (answer = peer),
    });
    const channel = new MprpcChannel({
      addresses,
      credentials,
      maxCallsInFlight: 1,
      ...(tls && { tls }),
    });
    const finish = (): void => {
      // Keep the channel open while it is trying the next address.
      if (channel.state === "connecting" || !this.#probes.delete(target)) return;
      channel.close();
      if (this.#state !== "running" || this.directory.clusterId !== undefined) return;
      const before = this.#answers.get(target);
      if (answer !== null) this.#witnesses.set(target, answer.publicKey);
      const isNew = before?.publicKey !== answer?.publicKey;
      this.#answers.set(target, answer);
      // The next round tells the other nodes whom this node has reached.
      if (isNew) this.#scheduleDiscovery(withoutCluster.minMs);
      this.#decide();
    };
    channel.onConnected = finish;
    channel.onConnectionLost = finish;
    channel.onConnectFailed = finish;
    this.#probes.set(target, channel);
    channel.connectNow();
  }

  // --- Finding a cluster

  /** A node that has seen a term but has no log has lost its data, or has had it quarantined. */
  get #mode(): BootstrapMode {
    const { raft, mode } = this.#config;
    return raft.isRunning && (raft.term === 0 || this.directory.isCppCompatible) ? mode : "never";
  }

  /** The members in the config file, with the identities found at their addresses. */
  get #listed(): Members {
    const { listed } = this.#config;
    const found = listed.members.flatMap(({ id }) => this.#answers.get(id) ?? []);
    return withIdentities(listed, [this.#self, ...found]);
  }

  get #freshReports(): Report[] {
    const now = this.#environment.now();
    return [...this.#reports.values()]
      .map((report) => ({ ...report, isDialed: this.#isDialed(report.peer) }))
      .filter(({ at, peer }) => this.#isWitness(peer) || now - at < reportMs);
  }

  #isDialed({ publicKey }: Peer): boolean {
    return [...this.#answers.values()].some((peer) => peer?.publicKey === publicKey);
  }

  #isWitness({ publicKey }: Peer): boolean {
    return [...this.#witnesses.values()].includes(publicKey);
  }

  #addReport(peer: Peer, { addresses, members }: Introduction): void {
    const isNew = !this.#reports.delete(peer.publicKey);
    // A node must not be able to push out the reports of others by connecting with many keys.
    for (const [key, { peer: other }] of this.#reports) {
      const isSurplus =
        this.#reports.size >= maxReports || getNodeName(other) === getNodeName(peer);
      if (isSurplus && !this.#isWitness(other)) this.#reports.delete(key);
    }
    this.#reports.set(peer.publicKey, { peer, members, at: this.#environment.now() });
    // Nodes of a C++-compatible cluster can change their addresses too.
    if (this.directory.check(peer) === null)
      this.directory.setAdvertisedAddresses(peer.id, addresses);
    // The peer has just started, so its address is worth trying again.
    if (isNew && this.#stubs.has(peer.id)) this.#probeMember(peer.id);
    this.#decide();
  }

  #decide(): void {
    if (this.#state !== "running" || this.directory.clusterId !== undefined) return;
    const { seeds, clusterId, log } = this.#config;
    const waitedMs = this.#environment.now() - this.#startedAt;
    // Hear every peer first: one of them may know that another was removed, or that the cluster exists.
    if (this.#answers.size < this.#stubs.size + seeds.length && waitedMs < patienceMs) return;
    const [self, mode, listed, reports] = [
      this.#self,
      this.#mode,
      this.#listed,
      this.#freshReports,
    ];
    const choice = chooseCluster({ self, mode, clusterId, listed, reports, waitedMs });
    if ("members" in choice) return void this.#adopt(choice);
    const { message } = choice;
    if (message !== this.#obstacle.text) this.#obstacle = { text: message, since: waitedMs };
    if (message === this.#waitingFor?.message || waitedMs < this.#obstacle.since + patienceMs)
      return;
    this.#waitingFor = choice;
    log[self.isCppCompatible ? "info" : "warn"]({ node: self.id }, message);
  }

  /** The cluster ID is durable before any peer sees it. */
  async #adopt(members: Members): Promise<void> {
    const { raft, me, log } = this.#config;
    this.#state = "adopting";
    await this.#save(members);
    if (this.#state !== "adopting") return;
    this.#state = "running";
    this.#reports.clear();
    this.directory.commit(members);
    log.info({ node: me, clusterId: members.clusterId }, "this node belongs to a cluster now");
    raft.bootstrap(members);
    this.reconnect();
    this.#scheduleDiscovery(withoutLeader.minMs);
  }

  #save(members: Members): Promise<void> {
    const { state, save, onFailure } = this.#config;
    if (this.#state === "stopped") return this.#saved;
    this.#saved = this.#saved
      .then(() => save({ key: state.key, members }))
      .catch((error: unknown) => {
        void this.stop();
        onFailure(error as Error);
      });
    return this.#saved;
  }

  #setTimer(ms: number, task: () => void): Timer {
    const timer = this.#environment.setTimer(ms, task);
    timer.setRef?.(false);
    return timer;
  }
}

/** A member is also dialed at its former addresses, where another machine may be listening by now. */
function isCurrentAddress({ addresses }: Member, dialed: string | undefined): boolean {
  const current = addresses.flatMap((text) => parseAddress(text) ?? []);
  return current.length === 0 || current.some(({ host, port }) => `${host}:${port}` === dialed);
}
