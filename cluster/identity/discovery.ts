import { formatAddress } from "../../lib/address.js";
import type { Environment, Timer } from "../../lib/environment.js";
import type { Logger } from "../../lib/logger.js";
import type { Problem } from "../../proto/problem.js";
import type { Members } from "../../raft/core/index.js";
import type { Introduction } from "../../raft/handshake/nodeHello.js";
import type { Peer, PeerDirectory } from "../../raft/handshake/peerDirectory.js";
import type { ServerAddress } from "../../rpc/index.js";
import {
  chooseCluster,
  getNodeName,
  withIdentities,
  type BootstrapMode,
  type Report,
} from "./bootstrap.js";
import type { Probes } from "./probes.js";

/** The probe interval doubles with each round. */
const minProbeMs = 50;
const maxProbeMs = 1_000;
/** How long the report of a peer that was not dialed stays valid. A peer that is still there renews it sooner. */
const reportMs = 20_000;
const maxReports = 128;
/** How long a node waits for unresponsive peers before it decides. */
const patienceMs = 2_000;

export interface DiscoveryConfig {
  readonly self: Pick<Peer, "id" | "publicKey" | "certificateId">;
  readonly getMode: () => BootstrapMode;
  /** The members in the config file. */
  readonly listed: Members;
  /** Addresses to probe, in addition to the members'. */
  readonly seeds: readonly ServerAddress[];
  /** The only cluster that this node may join. Default: any. */
  readonly clusterId?: string | undefined;
  readonly directory: PeerDirectory;
  readonly probes: Probes;
  readonly environment: Environment;
  readonly log: Logger;
}

/** Collects the introductions of the peers of a node without a cluster, until `chooseCluster` finds one. */
export class Discovery {
  /** Set once the same reason has lasted for `patienceMs`. */
  waitingFor: Problem | undefined;
  readonly #config: DiscoveryConfig;
  readonly #others: readonly number[];
  /** The key that last responded at each target. What it has said about removals still counts after it has gone away. */
  readonly #witnesses = new Map<number | string, string>();
  /** The latest introductions by public key. */
  readonly #reports = new Map<string, Omit<Report, "isDialed"> & { readonly at: number }>();
  /** Undefined unless the search is in progress. */
  #onFound: ((members: Members) => void) | undefined;
  #startedAt = 0;
  #obstacle = { text: "", since: 0 };
  #timer: Timer | undefined;

  constructor(config: DiscoveryConfig) {
    this.#config = config;
    this.#others = config.listed.members.map(({ id }) => id).filter((id) => id !== config.self.id);
  }

  /** Resolves to the cluster that this node belongs to from now on. Stays pending after `stop`. */
  find(): Promise<Members> {
    return new Promise((resolve) => {
      this.#onFound = resolve;
      this.#startedAt = this.#config.environment.now();
      this.#probeAll(minProbeMs);
    });
  }

  stop(): void {
    this.#onFound = undefined;
    this.#timer?.();
  }

  /** The members with which this node is prepared to bootstrap a cluster, for its introductions. */
  get offer(): Members | null {
    const knowsCluster = this.#freshReports.some(({ peer }) => peer.clusterId !== undefined);
    return this.#config.getMode() === "never" || knowsCluster ? null : this.#listed;
  }

  addReport(peer: Peer, { addresses, members }: Introduction): void {
    const { directory, environment } = this.#config;
    if (peer.id < 0 || directory.isCertificateRevoked(peer.certificateId ?? "")) return;
    const isNew = !this.#reports.delete(peer.publicKey);
    // Limit the reports per node, so that a node can't push out those of others by connecting with many keys.
    for (const [key, { peer: other }] of this.#reports) {
      const isSurplus =
        this.#reports.size >= maxReports || getNodeName(other) === getNodeName(peer);
      if (isSurplus && !this.#isWitness(other)) this.#reports.delete(key);
    }
    this.#reports.set(peer.publicKey, { peer, members, at: environment.now() });
    // Nodes of a C++-compatible cluster can change their addresses too.
    if (directory.check(peer) === null) directory.setAdvertisedAddresses(peer.id, addresses);
    // The peer has just started, so its address is worth trying again.
    if (isNew && this.#others.includes(peer.id))
      void this.#probe(peer.id, directory.getAddresses(peer.id));
    this.#decide();
  }

  #probeAll(waitedMs: number): void {
    const { seeds, directory } = this.#config;
    for (const seed of seeds) void this.#probe(formatAddress(seed), [seed]);
    for (const id of this.#others) void this.#probe(id, directory.getAddresses(id));
    this.#probeAllAfter(Math.min(2 * waitedMs, maxProbeMs));
    this.#decide();
  }

  #probeAllAfter(ms: number): void {
    this.#timer?.();
    this.#timer = this.#config.environment.setTimer(ms, () => this.#probeAll(ms));
  }

  async #probe(target: number | string, addresses: readonly ServerAddress[]): Promise<void> {
    const { probes } = this.#config;
    const before = probes.results.get(target)?.publicKey;
    await probes.probe(target, addresses);
    if (this.#onFound === undefined) return;
    const found = probes.results.get(target)?.publicKey;
    if (found !== undefined) this.#witnesses.set(target, found);
    // The next round tells the other nodes whom this node has reached.
    if (found !== before) this.#probeAllAfter(minProbeMs);
    this.#decide();
  }

  /** The members in the config file, with the identities found at their addresses. */
  get #listed(): Members {
    const { self, listed, probes } = this.#config;
    return withIdentities(listed, [
      self,
      ...this.#others.flatMap((id) => probes.results.get(id) ?? []),
    ]);
  }

  get #freshReports(): Report[] {
    const { environment, probes } = this.#config;
    const dialed = Array.from(probes.results.values(), (peer) => peer?.publicKey);
    return [...this.#reports.values()]
      .map((report) => ({ ...report, isDialed: dialed.includes(report.peer.publicKey) }))
      .filter(({ at, peer }) => this.#isWitness(peer) || environment.now() - at < reportMs);
  }

  #isWitness({ publicKey }: Peer): boolean {
    return [...this.#witnesses.values()].includes(publicKey);
  }

  #decide(): void {
    if (this.#onFound === undefined) return;
    const { self, seeds, clusterId, directory, probes, environment, log } = this.#config;
    const { isCppCompatible } = directory;
    const waitedMs = environment.now() - this.#startedAt;
    // Hear every peer first: one of them may know that another was removed, or that the cluster exists.
    if (probes.results.size < this.#others.length + seeds.length && waitedMs < patienceMs) return;
    const choice = chooseCluster({
      self: { ...self, isCppCompatible },
      mode: this.#config.getMode(),
      clusterId,
      listed: this.#listed,
      reports: this.#freshReports,
      waitedMs,
    });
    if ("members" in choice) {
      this.#onFound(choice);
      return this.stop();
    }
    if (choice.message !== this.#obstacle.text)
      this.#obstacle = { text: choice.message, since: waitedMs };
    const message = probes.withErrors(choice.message);
    if (message === this.waitingFor?.message || waitedMs < this.#obstacle.since + patienceMs)
      return;
    // A peer whose error keeps changing must not flood the log.
    this.#obstacle.since = waitedMs;
    this.waitingFor = { ...choice, message };
    log[isCppCompatible ? "info" : "warn"]({ node: self.id }, message);
  }
}
