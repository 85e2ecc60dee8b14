import { formatAddress, parseAddress } from "../../lib/address.js";
import { realEnvironment, type Environment, type Timer } from "../../lib/environment.js";
import type { ClientTlsOptions } from "../../rpc/index.js";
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
import { type BootstrapMode } from "./bootstrap.js";
import { isAt } from "./decideStart.js";
import type { MemberState } from "./memberFile.js";
import { NodeHandshake } from "../../raft/handshake/nodeHandshake.js";
import type { Contact, Introduction } from "../../raft/handshake/nodeHello.js";
import { isRevoked, PeerDirectory, type Peer } from "../../raft/handshake/peerDirectory.js";
import type { Problem } from "../../proto/problem.js";
import { SplitBrainError } from "../../lib/splitBrainError.js";
import {
  describeCopy,
  describeOtherCluster,
  findConflict,
  isOnProbation,
  mustStop,
  probationMs,
  type Conflict,
  type RunningNode,
} from "./splitBrain.js";
import { Discovery, type DiscoveryConfig } from "./discovery.js";
import { Probes, Survey, type PeerTrust } from "./probes.js";

/** The probe interval of a node without a leader doubles with each round. */
const minProbeMs = 1_000;
const maxProbeMs = 8_000;
/** Interval at which the leader proposes the addresses and certificates that members have reported. */
const updateIntervalMs = 1_000;

/** Interval between searches for a second history. Evidence that is not renewed expires after two of them. */
const surveyIntervalMs = 5_000;
/** The interval while a node has just started, and proof would still stop it. */
const earlySurveyIntervalMs = 1_000;

export interface PeersConfig
  extends
    Pick<NodeHandshakeOptions, "me" | "storageQuota" | "onPeerConnected">,
    Pick<DiscoveryConfig, "listed" | "seeds" | "clusterId" | "log"> {
  readonly trust: PeerTrust;
  readonly raft: Raft;
  /** See `Readiness`. */
  readonly readiness: { readonly hasBeenReady: boolean; findProblem(): Promise<unknown> };
  readonly state: MemberState;
  /** Writes the member file. Calls never overlap. */
  readonly save: (state: MemberState) => Promise<void>;
  readonly mode: BootstrapMode;
  /** This node's advertised addresses. */
  readonly addresses: readonly string[];
  /** The ID in this node's certificate, if it has one. */
  readonly certificateId?: string | undefined;
  readonly options: Omit<PeerOptions, "credentials">;
  /** Creates the stub for a peer. Default: a `RaftRpcUtil`. */
  readonly connect?: ((node: number, options: RaftRpcUtilOptions) => RaftPeer) | undefined;
  /** Called once a majority of the other voters report that this node was removed. */
  readonly onRemoved: () => void;
  /** Called when `splitBrain` becomes defined. */
  readonly onSplitBrain?: ((error: SplitBrainError) => void) | undefined;
  /** Called if the member file can't be written, or if proof of a second history stops the node. */
  readonly onFailure: (error: Error) => void;
  readonly environment?: Environment;
}

/** A node's relationship to its peers: it finds its cluster, connects to the members, and follows their changes. */
export class Peers {
  readonly directory: PeerDirectory;
  /** Must be registered with the node's `RpcProvider`. */
  readonly handshake: NodeHandshake;
  readonly #config: PeersConfig;
  readonly #environment: Environment;
  readonly #startedAt: number;
  readonly #stubs = new Map<number, RaftPeer>();
  /** The incarnation of each member that its stub last connected to. */
  readonly #incarnations = new Map<number, string | undefined>();
  readonly #probes: Probes;
  readonly #survey: Survey;
  readonly #discovery: Discovery;
  /** Reported by members, and not yet in the log. */
  readonly #certificates = new Map<number, string>();
  /** The members that report this node's removal. */
  readonly #accusers = new Set<number>();
  #state: "starting" | "running" | "adopting" | "removed" | "stopped" = "starting";
  #saved: Promise<void> = Promise.resolve();
  #probeTimer: Timer | undefined;
  #updateTimer: Timer | undefined;
  #surveyTimer: Timer | undefined;
  #splitBrain: { readonly evidence: string; readonly until: number } | undefined;

  constructor(config: PeersConfig) {
    const { me, state, listed, addresses, raft, certificateId, trust, mode } = config;
    this.#config = config;
    this.#environment = config.environment ?? realEnvironment;
    this.#startedAt = this.#environment.now();
    const isCppCompatible = (): boolean =>
      raft.knownVersion < nativeVersion || (raft.isRunning && raft.status().lastLogIndex > 0);
    this.directory = new PeerDirectory(me, state.members ?? listed, addresses, isCppCompatible);
    this.directory.addAddresses(listed);
    if (certificateId !== undefined) this.#certificates.set(me, certificateId);
    this.handshake = new NodeHandshake({
      ...config,
      ...trust,
      memberKey: state.key,
      directory: this.directory,
      introduce: (peer) => this.#introduce(peer),
      onPeer: (...args) => this.#onPeer(...args),
      onOtherHistory: (clusterId) => this.#onDialedByOtherHistory(clusterId),
    });
    this.#probes = new Probes(this.handshake, trust.tls);
    this.#survey = new Survey(trust, this.#environment);
    this.#discovery = new Discovery({
      ...config,
      self: this.#self,
      // A node that has seen a term but has no log has lost its data, or has had it quarantined.
      getMode: () =>
        raft.isRunning && (raft.term === 0 || this.directory.isCppCompatible) ? mode : "never",
      directory: this.directory,
      probes: this.#probes,
      environment: this.#environment,
    });
  }

  get tls(): ClientTlsOptions | undefined {
    return this.#config.trust.tls;
  }

  /** What this node is waiting for while it has no cluster. */
  get waitingFor(): Problem | undefined {
    return this.directory.clusterId === undefined ? this.#discovery.waitingFor : undefined;
  }

  /** Implements `RaftConfig.connect`. Raft closes the stub when the peer is removed from the cluster. */
  connect(id: number): RaftPeer {
    const { options, connect } = this.#config;
    const peerOptions = {
      ...options,
      tls: this.tls,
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
    if (state.members === null) void this.#discovery.find().then((members) => this.#adopt(members));
    else raft.bootstrap(state.members);
    this.#probeLater(minProbeMs);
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
    this.#discovery.stop();
    this.#probes.close();
    this.#survey.close();
    return this.#saved;
  }

  // --- Split brain

  /** Current evidence of a second history, if there is any. */
  get splitBrain(): string | undefined {
    const { evidence, until = 0 } = this.#splitBrain ?? {};
    return this.#environment.now() < until ? evidence : undefined;
  }

  /** Searches the seeds and `addresses` for a second history. */
  async findConflict(addresses: readonly string[] = []): Promise<Conflict | undefined> {
    const { committed, clusterId } = this.directory;
    if (clusterId === undefined) return undefined;
    const found = await this.#survey.run([
      ...new Set([...(committed.members.length === 1 ? this.#seeds : []), ...addresses]),
    ]);
    // An unrelated cluster may have taken over an address that this node has left.
    const members = [...committed.members, ...this.#config.listed.members];
    const expected = [...this.#seeds, ...members.flatMap((it) => it.addresses)];
    for (const [address, peer] of found)
      if (peer.clusterId !== clusterId && !expected.includes(address)) found.delete(address);
    const { incarnation } = this.handshake;
    return findConflict({ ...this.#self, incarnation }, this.directory.committed, found);
  }

  get #seeds(): string[] {
    return this.#config.seeds.map(({ host, port }) => formatAddress(host, port));
  }

  get #runningNode(): RunningNode {
    return {
      members: this.directory.committed,
      hasBeenReady: this.#config.readiness.hasBeenReady,
      uptimeMs: this.#environment.now() - this.#startedAt,
    };
  }

  #surveyLater(): void {
    const node = this.#runningNode;
    const isEarly = isOnProbation(node) || (!node.hasBeenReady && node.uptimeMs < probationMs);
    this.#surveyTimer = this.#setTimer(isEarly ? earlySurveyIntervalMs : surveyIntervalMs, () => {
      this.#surveyLater();
      void this.#runSurvey();
    });
  }

  /**
   * Checks the members that don't follow this leader, and the addresses at which the peers may have found a copy. Until
   * the node has been ready, this also repeats the check of its start, when the network may have been silent.
   */
  async #runSurvey(): Promise<void> {
    const { me, raft, addresses, readiness } = this.#config;
    const { directory } = this;
    const silent = raft.status().followers.filter((it) => !raft.isResponsive(it));
    const own = directory.getAddressTexts(me);
    const all = [...this.#seeds, ...directory.committed.members.flatMap((it) => it.addresses)];
    const conflict = await this.findConflict([
      ...silent.flatMap(({ id }) => directory.find(id)?.addresses ?? []),
      ...own.filter((address) => !raft.hasSettledLeader || !addresses.includes(address)),
      ...(readiness.hasBeenReady ? [] : all.filter((address) => !addresses.includes(address))),
    ]);
    if (conflict !== undefined) this.#onConflict(conflict);
    // Readiness is evaluated on demand, and nobody else may ever ask for it.
    if (!readiness.hasBeenReady && this.#state === "running") await readiness.findProblem();
  }

  #onDialedByOtherHistory(theirs: string): void {
    const [peer, ours] = ["a node that dials this address", this.directory.clusterId!];
    const evidence =
      theirs === ours
        ? describeCopy(peer, this.#config.me)
        : describeOtherCluster(peer, theirs, ours);
    // The peer has not proved a member key, so it may be a removed member that still has the shared secret.
    this.#onConflict({ evidence, preventsStart: false });
  }

  #onConflict(conflict: Conflict): void {
    const { me, onFailure } = this.#config;
    if (this.#state === "stopped") return;
    if (mustStop(conflict, this.#runningNode)) {
      void this.stop();
      return onFailure(new SplitBrainError(conflict.evidence));
    }
    this.reportSplitBrain(conflict.evidence);
    // A survey is anonymous, and the other node may not know this one's address. A handshake gives it the proof too.
    const address = parseAddress(conflict.address ?? "");
    if (address) void this.#probes.probe(me, [address]);
  }

  reportSplitBrain(evidence: string): void {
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
    if (directory.clusterId === undefined) return { addresses, members: this.#discovery.offer };
    const { committed } = directory;
    const { members } = committed;
    // A member that has yet to adopt the cluster needs the secrets to recognize a leader that joins later.
    const isAdopting =
      to.clusterId === undefined &&
      members.some(({ id, publicKey }) => id === to.id && publicKey === to.publicKey) &&
      directory.checkCertificate(to) === null;
    return {
      addresses,
      members: isAdopting ? committed : withoutSecrets(committed),
      candidates: members.map(({ id }) => ({ id, addresses: directory.getAddressTexts(id) })),
    };
  }

  #onPeer(peer: Peer, introduction: Introduction, contact: Contact, dialed?: string): void {
    if (this.#state !== "running" || peer.id < 0) return;
    if (this.directory.isCertificateRevoked(peer.certificateId ?? "")) return;
    if (this.directory.clusterId === undefined) this.#discovery.addReport(peer, introduction);
    else if (peer.clusterId === undefined) this.#onEmptyNode(peer, introduction, contact, dialed);
    else if (this.directory.check(peer) === null) this.#onMember(peer, introduction, contact);
  }

  #onMember(
    peer: Peer,
    { addresses, members, candidates = [] }: Introduction,
    contact: Contact,
  ): void {
    const { directory } = this;
    const { id, certificateId } = peer;
    if (certificateId !== undefined && directory.find(id))
      this.#certificates.set(id, certificateId);
    directory.addAddresses({ members: candidates });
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
    for (const [at, member] of members.entries())
      if (String(member.addresses) !== String(current.members[at]!.addresses))
        this.#warnOfSharedAddress(member, members);
  }

  /** The move is recorded nevertheless: when members exchange addresses, one of them has to be the first. */
  #warnOfSharedAddress({ id, addresses }: Member, members: readonly Member[]): void {
    const other = members.find((it) => it.id !== id && isAt(it, addresses));
    if (other === undefined) return;
    this.#config.log.warn(
      { node: id },
      `node ${id} has moved to ${addresses.join(", ")}, which is also the address of node ${other.id}: start node ${other.id} at another address, or run "npx mprpc-raft member remove ${other.id}"`,
    );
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
   * Probes the members and the seeds while there is no leader. This succeeds as long as each member can
   * reach one other, even if all addresses have changed. It also lets a node detect that it has been removed.
   */
  #probeLater(waitMs: number): void {
    const { raft, seeds } = this.#config;
    this.#probeTimer = this.#setTimer(waitMs, () => {
      if (raft.hasSettledLeader || this.directory.clusterId === undefined)
        return this.#probeLater(minProbeMs);
      for (const seed of seeds)
        void this.#probes.probe(formatAddress(seed.host, seed.port), [seed]);
      for (const id of this.#stubs.keys())
        void this.#probes.probe(id, this.directory.getAddresses(id));
      this.#probeLater(Math.min(2 * waitMs, maxProbeMs));
    });
  }

  /** The cluster ID is durable before any peer sees it. */
  async #adopt(members: Members): Promise<void> {
    const { raft, me, log } = this.#config;
    if (this.#state !== "running") return;
    this.#state = "adopting";
    await this.#save(members);
    if (this.#state !== "adopting") return;
    this.#state = "running";
    this.directory.commit(members);
    log.info({ node: me, clusterId: members.clusterId }, "this node belongs to a cluster now");
    raft.bootstrap(members);
    this.reconnect();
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
