import { mprpc } from "../../../proto/index.js";
import { Configuration } from "../../../raft/core/configuration.js";
import { getVoterIds, type Member, type Members } from "../../../raft/core/members.js";
import { MprpcController } from "../../../rpc/mprpcController.js";
import type { Prng } from "../../support/prng.js";
import { drawFaults } from "../faults.js";
import { sameMembers } from "../memberChanges.js";
import { reliableNetwork } from "../network.js";
import type { ClusterTuning, NodeKind } from "../nodeKind.js";
import type { SimCluster } from "../simCluster.js";
import { SimTcp, toEndpoint, type SimProcess } from "../sockets/simTcp.js";
import { VirtualNode } from "../sockets/virtualNode.js";
import { attack } from "./attack.js";
import { toAddress, type MachineContext, type Setup } from "./context.js";
import { check, Histories, type History } from "./histories.js";
import { Machine } from "./machine.js";
import { restore, takeBackup, type Backup } from "./restore.js";
import { seedCrypto } from "./seededCrypto.js";

const machineCount = 8;
const links = { minMbits: 100, maxMbits: 1_000, latencyMs: 1, maxSocketBytes: 1 << 20 };
/** 500 kbit/s. */
const slowBytesPerMs = 62.5;
const slowLookupMs = 2_500;
const putIntervalMs = 200;
/** Time that a cluster has to recover. TCP retransmissions alone can take half of it. */
const maxRecoveryMs = 60_000;
/** Time in which a node on a working network must find proof of a split brain. */
const maxProofMs = 20_000;
const faultKinds = [
  "crash",
  "crash all",
  "crash in a write",
  "isolate",
  "split",
  "one-way",
  "cut links",

  "lose disk",
  "lose majority",
  "unmounted disk",
  "rebuild",
  "stale copy",
  "copied directory",
  "rollback",
  "move",
  "slow link",
  "slow DNS",
  "embed",
  "wrong config",
  "new cluster",
  "join",
  "join",
  "remove",
  "replace peers",
  "restore",
  "attack",
  "attack",
];

type MachineCluster = SimCluster<Machine, ClusterTuning, Machines>;

/**
 * Simulates a pool of machines and an operator who makes mistakes, so that several clusters can exist at once. The
 * nodes run the real bootstrap, handshake and member file over simulated sockets.
 */
export class Machines implements NodeKind<Machine> {
  static drawTuning(prng: Prng): ClusterTuning {
    const kinds = drawFaults(prng, faultKinds, 0.6, "readIndex");
    const maxIntervalMs = prng.pick([400, 1_000, 2_000]);
    return {
      nodes: prng.pick([1, 2, 3, 3, 3, 5]),
      runMs: prng.pick([2_000, 15_000, 25_000]),
      network: { ...reliableNetwork, maxDelayMs: prng.pick([2, 30]), lossChance: 0.002 },
      faults: { kinds, maxIntervalMs, maxDurationMs: prng.pick([300, 3_000]), minStableMs: 0 },
      members: sameMembers,
    };
  }

  readonly replayCommand = "npm run sim -- --identity";
  readonly maxEvents = 2_000_000;
  readonly clientEndpoints = [];
  readonly #cluster: MachineCluster;
  readonly #context: MachineContext;
  readonly #prng: Prng;
  readonly #histories = new Histories();
  readonly #counts: Record<string, number> = {};
  /** The config file that the operator intends each machine to have. */
  readonly #configs = new Map<Machine, readonly number[]>();
  readonly #attacker: SimProcess;
  #backup: Backup | null = null;
  #puts = 0;
  #isStopped = false;
  #failure: Error | null = null;
  #restoreCrypto = (): void => {};

  readonly asyncHooks = {
    flush: (): boolean => this.#context.sockets.settle(),
    check: (): void => {
      if (this.#failure !== null) throw this.#failure;
      for (const process of this.#context.touched) process.check();
      this.#context.touched.clear();
      for (const machine of this.#machines)
        if (machine.directory?.history && machine.memberSince === Infinity)
          machine.memberSince = this.#cluster.clock.now;
    },
  };

  constructor(cluster: MachineCluster) {
    const { clock, network, trace, invariants, prng, nodes } = cluster;
    const tcp = new SimTcp(clock, network, prng.fork(), machineCount + 1, links);
    const sockets = new VirtualNode(clock, tcp, prng.fork());
    this.#cluster = cluster;
    this.#prng = prng.fork();
    this.#context = {
      clock,
      trace,
      sockets,
      prng: prng.fork(),
      histories: this.#histories,
      touched: new Set(),
      oldDisks: [],
      downMs: () => cluster.faults.duration(),
      count: (name) => (this.#counts[name] = (this.#counts[name] ?? 0) + 1),
      // A node is most vulnerable before it has heard from a leader.
      started: (machine) => {
        if (cluster.tuning.faults.kinds.includes("attack"))
          clock.after(0, () => this.#attack(nodes[machine]!));
      },
      bootstrapped: (machine, startedAt) => this.#checkBootstrap(nodes[machine]!, startedAt),
      fail: (error) => (this.#failure ??= error),
    };
    this.#attacker = {
      endpoint: machineCount,
      run: (task) => {
        sockets.enter(this.#attacker);
        task();
      },
    };
    for (let id = 0; id < machineCount; id++)
      nodes.push(new Machine(id, this.#context, invariants));
  }

  get counters(): { committed: number; faults: Record<string, number> } {
    const { counts } = this.#cluster.faults;
    const partitions = Object.entries(counts).filter(([name]) => !(name in this.#faults));
    return {
      committed: this.#histories.all.reduce((sum, { committedCount }) => sum + committedCount, 0),
      // Only the faults that took effect.
      faults: { ...Object.fromEntries(partitions), ...this.#counts },
    };
  }

  createNode = (): never => {
    throw new Error("machines join through the operator");
  };
  getAddresses = (id: number): string[] => [toAddress(id)];
  canClientsReach = (): boolean => true;

  setUp(): void {
    const { nodes, faults } = this.#cluster.tuning;
    this.#context.sockets.install();
    this.#restoreCrypto = seedCrypto(this.#prng.fork());
    const founders = this.#machines.slice(0, nodes);
    for (const machine of founders) machine.setup = this.#configure(machine, founders);
    // A bootstrap is short, so random faults would rarely hit it.
    const early = ["wrong config", "new cluster", "crash in a write", "lose disk"];
    for (const machine of this.#machines)
      for (const name of early.filter((it) => faults.kinds.includes(it) && this.#prng.chance(0.3)))
        this.#cluster.clock.after(this.#prng.between(0, name === "lose disk" ? 400 : 10), () =>
          this.injectFault(name, machine),
        );
  }

  async tearDown(): Promise<void> {
    await new Promise<void>((resolve) => this.#cluster.settle(resolve));
    this.#context.sockets.uninstall();
    this.#restoreCrypto();
  }

  /** Writes to the leaders of all clusters, including stale ones. */
  startLoad(): void {
    const { clock } = this.#cluster;
    clock.after(putIntervalMs, () => this.startLoad());
    for (const machine of this.#leaders)
      clock.after(this.#prng.between(0, putIntervalMs), () => {
        if (machine.node !== null) machine.process!.put(`key ${this.#puts++}`);
      });
  }

  stopLoad(): void {
    this.#isStopped = true;
    for (const machine of this.#machines) {
      machine.operationsToCrash = 0;
      machine.isHeldDown = false;
    }
  }

  // --- Faults

  injectFault(name: string, machine: Machine): void {
    const used = this.#machines.filter(({ setup }) => setup !== null);
    const isAnywhere = name === "wrong config" || machine.setup !== null || used.length === 0;
    this.#faults[name]!(isAnywhere ? machine : this.#prng.pick(used));
  }

  readonly #faults: Record<string, (machine: Machine) => void> = {
    crash: (machine) => machine.crash(),
    "crash in a write": (machine) => (machine.operationsToCrash = this.#prng.int(1, 50)),
    "lose disk": (machine) => this.#mayLoseData(machine) && this.#wipe(machine),
    "unmounted disk": (machine) => this.#unmountDisk(machine),
    "lose majority": ({ directory }) => this.#wipeMajority(directory?.history),
    rebuild: (machine) => {
      if (machine.directory?.history === undefined || !this.#mayLoseData(machine)) return;
      machine.crash();
      machine.setup!.newNode = "rebuild";
    },
    "stale copy": () => {
      const { oldDisks, count } = this.#context;
      const at = oldDisks.findLastIndex(({ directory }) => directory.history!.isRevoked(directory));
      const [machine] = this.#draw(this.#spares, 1);
      if (at < 0 || machine === undefined) return;
      const { setup, disk, directory } = oldDisks.splice(at, 1)[0]!;
      count("stale copy");
      machine.reinstall(setup, disk, directory);
    },
    "copied directory": (machine) => this.#copyDirectory(machine),
    rollback: (machine) => this.#rollBack(machine),
    move: (machine) => this.#move(machine),
    "slow link": ({ id }) => {
      this.#context.count("slow link");
      for (const other of this.#machines)
        this.#context.sockets.tcp.link(other.id, id).setRate(slowBytesPerMs);
    },
    "slow DNS": ({ id }) => {
      this.#context.count("slow DNS");
      this.#context.sockets.lookupMs.set(id, slowLookupMs);
    },
    // Also makes the founders embedded nodes: see `#configure`.
    embed: ({ directory }) => {
      const machine = this.#findSpare(directory?.history);
      if (machine === undefined || directory?.history === undefined) return;
      const members = directory.history.members.members.map((member) => this.#getMachine(member));
      this.#configs.delete(machine);
      const listed = [...new Set([machine, ...members].map(({ id }) => id))];
      machine.reinstall({ id: 0, listed, isEmbedded: true });
    },
    "wrong config": (machine) => {
      if (machine.directory?.history !== undefined) return;
      const others = this.#machines.slice(0, 6).filter((it) => it !== machine);
      const listed = [machine, ...this.#draw(others, this.#prng.int(1, 4))].map(({ id }) => id);
      listed.sort((a, b) => a - b);
      this.#context.count("wrong config");
      machine.reinstall({ id: listed.indexOf(machine.id), listed });
      this.#cluster.faults.later(() =>
        this.#cluster.faults.later(() => this.#correctConfig(machine)),
      );
    },
    "new cluster": () => {
      for (const machine of this.#machines) {
        if (!machine.isBlank || machine.setup!.listed.length === 0) continue;
        this.#context.count("new cluster");
        machine.crash();
        machine.setup!.newNode = "newCluster";
      }
    },
    join: ({ directory }) =>
      this.#join(directory?.history, this.#prng.chance(0.3) && directory?.id),
    remove: (machine) => this.#remove(machine.directory?.history, machine.directory?.id),
    "replace peers": (machine) => this.#replacePeers(machine),
    restore: () => this.#restore(),
    attack: (machine) => this.#attack(machine),
  };

  /** A cluster without a quorum does little for the rest of the run, so that is rare. */
  #mayLoseData(machine: Machine): boolean {
    const history = machine.directory?.history;
    return !history || this.#hasQuorum(history, machine) || this.#prng.chance(0.15);
  }

  #correctConfig(machine: Machine): void {
    if (!machine.isBlank || machine.setup!.listed.length === 0) return;
    const listed = this.#configs.get(machine);
    if (listed === undefined) machine.decommission();
    else if (listed !== machine.setup!.listed)
      machine.reinstall({ id: listed.indexOf(machine.id), listed });
  }

  #wipe(machine: Machine): void {
    const { setup, directory } = machine;
    if (setup === null) return;
    this.#context.count(setup.listed.length === 1 ? "lose the only disk" : "lose disk");
    const { id, listed, isEmbedded = false } = setup;
    // Without a config file, the node doesn't know its ID, and has to join as a new member.
    machine.reinstall(listed.length > 0 ? { id, listed, isEmbedded } : null);
    if (listed.length === 0) this.#join(directory?.history, id, machine);
  }

  #copyDirectory(machine: Machine): void {
    const { node, setup, disk, directory } = machine;
    const spare = this.#findSpare(directory?.history);
    if (!node || !spare || !directory?.enforcedIndex) return;
    const { network, faults } = this.#cluster.tuning;
    const isReliable =
      network.lossChance === 0 &&
      faults.kinds.every((it) => ["copied directory", "embed"].includes(it));
    const original = { isReachable: () => isReliable && machine.node === node };
    spare.reinstall({ ...setup!, original }, disk.copy());
  }

  /** Two of three nodes continue, one of them is rolled back, and it then continues with the third. */
  #rollBack(victim: Machine): void {
    const history = victim.directory?.history;
    const members = this.#machines.filter((it) => it.directory?.history === history);
    if (!history?.writes.length || history.wasRolledBack || members.length !== 3) return;
    const [first, second] = members.filter((it) => it !== victim);
    const { setup, directory } = victim;
    const old = victim.disk.copy();
    const restartWithout = (absent?: Machine): void => {
      for (const machine of members) {
        machine.isHeldDown = machine === absent && !this.#isStopped;
        machine.crash();
      }
    };
    history.wasRolledBack = true;
    restartWithout(first);
    this.#cluster.clock.after(2_500, () => {
      if (this.#isStopped || victim.directory !== directory) return;
      this.#context.count("rollback");
      victim.reinstall(setup, old, directory);
      restartWithout(second);
      this.#cluster.clock.after(3_000, () => this.#isStopped || restartWithout());
    });
  }

  /** The machine vanishes, and its disk comes back at another address. */
  #move(machine: Machine): void {
    const { setup, disk, directory } = machine;
    const spare = this.#findSpare(directory?.history);
    if (!spare || !directory?.enforcedIndex || !this.#hasQuorum(directory.history!, machine))
      return;
    this.#context.count("move");
    machine.decommission();
    this.#context.oldDisks.pop();
    const listed = setup!.listed
      .filter((at) => at !== spare.id || !setup!.isEmbedded)
      .map((at) => (at === machine.id ? spare.id : at));
    this.#configs.delete(spare);
    spare.reinstall({ ...setup!, listed }, disk, directory);
  }

  /** The node starts on an empty mount point, until the operator notices. */
  #unmountDisk(machine: Machine): void {
    const { clock, faults, network } = this.#cluster;
    const { setup, disk, directory } = machine;
    if (!directory?.history || setup!.listed.length === 0 || !this.#mayLoseData(machine)) return;
    this.#wipe(machine);
    const empty = machine.disk;
    this.#context.oldDisks.pop();
    const mount = (): void => {
      if (machine.disk !== empty || !this.#mayLoseData(machine)) return;
      this.#context.count("unmounted disk");
      machine.reinstall(setup, disk, directory);
    };
    const waitForStart = (): void => {
      if (machine.disk !== empty || this.#isStopped) return;
      if (machine.node === null) return void clock.after(5, waitForStart);
      // Keep the new key from being committed.
      const other = this.#prng.pick(setup!.listed);
      if (other !== machine.id) network.split(new Set([other]));
      faults.later(() => network.heal());
      faults.later(mount);
    };
    waitForStart();
  }

  /** The nodes that keep their data come back last, which tempts the others to bootstrap. */
  #wipeMajority(history: History | undefined): void {
    const members = this.#machines.filter((it) => it.directory?.history === history);
    if (history === undefined || members.length < 3 || this.#prng.chance(0.7)) return;
    this.#context.count("lose majority");
    const wiped = this.#draw(members, (members.length >> 1) + 1);
    for (const machine of wiped) this.#wipe(machine);
    for (const machine of members.filter((it) => !wiped.includes(it))) {
      machine.isHeldDown = true;
      machine.crash();
      this.#cluster.clock.after(this.#prng.between(0, 6_000), () => {
        machine.isHeldDown = false;
        machine.start();
      });
    }
  }

  #join(history?: History, replaces?: number | false, machine = this.#findSpare(history)): void {
    if (history === undefined || machine === undefined) return;
    const seeds = history.members.members.map((member) => this.#getMachine(member).id);
    this.#configs.delete(machine);
    machine.reinstall({
      id: -1,
      listed: [],
      seeds,
      replaces: replaces === false ? undefined : replaces,
    });
  }

  #remove(history: History | undefined, id = 0): void {
    const leader = this.#leaders.find(({ directory }) => directory!.history === history);
    const request = mprpc.cluster.v1.RemoveMemberRequest.create({ id });
    const service = leader?.node!.kvServer.cluster;
    leader?.process!.run(() => {
      service!.RemoveMember(request, new MprpcController()).then(
        () => this.#context.count("remove"),
        () => {},
      );
    });
  }

  /** Keeps a node down until all the members that it knows have been replaced. */
  #replacePeers(lagging: Machine): void {
    const { clock } = this.#cluster;
    const { history, id } = lagging.directory ?? {};
    if (history === undefined || this.#machines.some(({ isHeldDown }) => isHeldDown)) return;
    const { nextId } = history.members;
    const until = clock.now + 10_000;
    lagging.isHeldDown = getVoterIds(history.members).length >= 3;
    const step = (): void => {
      if (!lagging.isHeldDown) return;
      const old = history.members.members.find((it) => it.id < nextId && it.id !== id);
      if (old === undefined) this.#context.count("replace peers");
      if (old === undefined || clock.now > until) lagging.isHeldDown = false;
      else if (old.role === "learner") this.#remove(history, old.id);
      else this.#join(history, old.id);
      lagging.start();
      clock.after(1_000, step);
    };
    if (lagging.isHeldDown) lagging.crash();
    step();
  }

  /** Always restores the same backup. Leaves some old nodes running to simulate operator error. */
  #restore(forgets = true): void {
    const [source] = this.#leaders;
    // A backup fails if its node is busy or loses its state.
    const keep = (backup: Backup): void => void (this.#backup ??= backup);
    if (this.#backup !== null && forgets && this.#prng.chance(0.4)) return;
    if (this.#backup === null)
      return source?.process!.run(() => void takeBackup(source).then(keep, () => {}));
    const usual = this.#machines.slice(0, 3);
    const machines = this.#prng.chance(0.5) ? usual : this.#draw(this.#machines, 3);
    const [first, ...others] = machines as [Machine, ...Machine[]];
    for (const machine of others) {
      const setup = this.#configure(machine, machines);
      if (forgets && machine.setup !== null && this.#prng.chance(0.3))
        this.#context.count("leftover node");
      else machine.reinstall(setup);
    }
    first.decommission();
    restore(this.#backup, first, this.#configure(first, machines), this.#context).catch(
      this.#context.fail,
    );
    if (this.#histories.all.some((it) => this.#hasQuorum(it)))
      this.#context.count("leftover majority");
  }

  #attack(victim: Machine): void {
    const { node, directory } = victim;
    if (node === null || directory?.history?.wasRolledBack !== false) return;
    const { history, enforcedIndex } = directory;
    const index = Math.max(enforcedIndex, node.raft.committedMembers.index);
    const revoked = history.directories.filter((it) => history.getRevocationIndex(it) <= index);
    if (revoked.length === 0) return;
    const hostile = this.#prng.pick(revoked);
    victim.event(`is attacked by former node ${hostile.id}`);
    this.#attacker.run(() => attack(hostile, victim, machineCount, this.#context));
  }

  // --- Checks

  /** Without `--new-cluster`, no node bootstraps while a peer in its config file has a cluster. */
  #checkBootstrap({ setup, id }: Machine, startedAt: number): void {
    this.#context.count("bootstrap");
    // The only entry of a config file is the node itself, even if the file was copied from another machine.
    // Such a node may bootstrap, but `#checkLateProof` requires it to stop again.
    const peers = setup!.listed.length === 1 ? [] : setup!.listed.filter((at) => at !== id);
    const member = peers.find((at) => this.#machines[at]!.memberSince < startedAt);
    const isAllowed = member === undefined || setup!.newNode === "newCluster";
    check(isAllowed, `machine ${id} bootstrapped although machine ${member} has a cluster`);
  }

  /** A node that has bootstrapped alone stops if another cluster dials it, or runs at the address in its config file. */
  async #checkLateProof(): Promise<void> {
    const hasRival = ({ id, setup, directory }: Machine): boolean =>
      this.#machines.some(({ id: at, node }) => {
        if (!node?.directory.history || node.directory.history === directory!.history) return false;
        const { raft } = node;
        const isMember = raft.members.members.some(
          (it) => it.id !== raft.id && this.#getMachine(it).id === id,
        );
        return setup!.listed.includes(at) || (isMember && raft.getState().isLeader);
      });
    let pending = this.#machines.filter(({ process }) => process?.isOnProbation(maxProofMs));
    for (let waitedMs = 0; ; waitedMs += 500) {
      pending = pending.filter((it) => it.process?.isOnProbation() && hasRival(it));
      if (pending.length === 0) return;
      check(
        waitedMs < maxProofMs,
        `machine ${pending[0]!.id} keeps serving beside another cluster`,
      );
      await this.#cluster.runForAsync(500);
    }
  }

  /**
   * The operator corrects the config files, and keeps the newest cluster that still has a quorum. If there is none, the
   * operator starts over. The nodes of other clusters keep running.
   */
  async checkRecovery(): Promise<void> {
    const cluster = this.#cluster;
    for (const machine of this.#machines) this.#correctConfig(machine);
    await cluster.runForAsync(cluster.tuning.faults.maxDurationMs + 1_000);
    await this.#checkLateProof();
    const findHistory = () => this.#histories.all.findLast((it) => this.#hasQuorum(it));
    if (this.#histories.all.length > 0 && findHistory() === undefined) this.#startOver();
    const acknowledged = new Map(this.#histories.all.map((it) => [it, it.writes.length]));
    for (const until = cluster.clock.now + maxRecoveryMs; cluster.clock.now < until;) {
      const stops = this.#counts["stopped by late proof"];
      await cluster.runForAsync(500);
      const history = findHistory();
      if (history === undefined && stops !== this.#counts["stopped by late proof"])
        this.#startOver();
      if (history === undefined || history.writes.length <= (acknowledged.get(history) ?? 0))
        continue;
      const pending = history.members.members.filter((it) => !this.#isUpToDate(history, it));
      if (pending.length === 0) return this.#countReadmissions(history);
      const lost = pending.find((member) => this.#isLost(history, member));
      if (lost !== undefined) this.#remove(history, lost.id);
      for (const member of pending) this.#stopOutdatedPeers(history, member);
    }
    throw new Error(`${findHistory()?.name ?? "no cluster"} did not recover: ${this.#describe()}`);
  }

  /**
   * An empty node trusts only the peers in its config file, and the members that they list. If all of those have been
   * removed, it waits until the operator stops the removed peers and restarts it.
   */
  #stopOutdatedPeers(history: History, member: Member): void {
    const machine = this.#getMachine(member);
    if (!machine.isBlank) return;
    const { listed, isEmbedded = false } = machine.setup!;
    // A config file also gives the ID to expect at each address.
    const isPeer = ({ node }: Machine, id: number): boolean =>
      node?.directory.history === history && (isEmbedded || node.raft.id === id);
    const peers = listed.map((at) => this.#machines[at]!).filter(isPeer);
    const isCurrent = ({ publicKey }: Member): boolean =>
      history.members.members.some((it) => it.publicKey === publicKey);
    const isOutdated = ({ node }: Machine): boolean =>
      history.isRevoked(node!.directory) && !node!.raft.committedMembers.members.some(isCurrent);
    if (peers.length === 0 || !peers.every(isOutdated)) return;
    this.#context.count("outdated peers stopped");
    for (const peer of peers) peer.decommission();
    machine.crash();
  }

  #startOver(): void {
    for (const machine of this.#machines) machine.decommission();
    if (this.#backup !== null) return this.#restore(false);
    const founders = this.#machines.slice(0, 3);
    for (const machine of founders) machine.reinstall(this.#configure(machine, founders));
  }

  #countReadmissions(history: History): void {
    for (const { id, publicKey } of history.members.members)
      if (history.directories.some((it) => it.id === id && it.key.publicKey !== publicKey))
        this.#context.count("readmission");
  }

  /** Whether enough voters have their data, in the committed member list and in any later one. */
  #hasQuorum(history: History, without?: Machine): boolean {
    if (history.wasRolledBack) return false;
    const nodes = this.#machines.flatMap(({ node }) => node ?? []);
    const logged = nodes
      .filter((it) => it.directory.history === history)
      .map((it) => it.raft.members);
    const canVote = (member: Member): boolean => {
      const { directory, node } = this.#getMachine(member);
      if (
        !directory ||
        directory === without?.directory ||
        directory.key.publicKey !== member.publicKey
      )
        return false;
      if ((directory.history ?? history) !== history) return false;
      // A founder has nothing to catch up on, as long as no member list was committed.
      if (history.members.index === 0 && !directory.wasRebuilt) return true;
      return node?.raft.isJoining === false;
    };
    const isElectable = (list: Members): boolean =>
      new Configuration(list).hasQuorum(new Set(list.members.filter(canVote).map(({ id }) => id)));
    return [history.members, ...logged.filter(({ index }) => index > history.members.index)].every(
      isElectable,
    );
  }

  #isUpToDate(history: History, member: Member): boolean {
    const { node } = this.#getMachine(member);
    if (node?.directory.history !== history || member.role === "leaving") return false;
    const isVoting = !node.raft.isJoining && member.becomesVoter !== true;
    return isVoting && node.kvServer.lastApplied >= history.writes.at(-1)!.index;
  }

  /** Whether the machine at a member's address can never become that member. */
  #isLost(history: History, member: Member): boolean {
    const { setup, directory, wasRejected } = this.#getMachine(member);
    if (setup?.id !== member.id || wasRejected) return true;
    const listed = setup.listed.flatMap((at) => this.#machines[at]!.directory?.history ?? []);
    // An empty node trusts the cluster in its config file more than one that dials it.
    const looksElsewhere = setup.isEmbedded === true || listed.length > 0;
    if (directory?.history === undefined) return looksElsewhere && !listed.includes(history);
    return directory.history !== history || directory.key.publicKey !== member.publicKey;
  }

  #describe(): string {
    const machines = this.#machines.map(({ id, node }) => {
      if (node === null) return `machine ${id} is off`;
      const { raft, peers, directory } = node;
      const state = { ...raft.status(), followers: undefined, isJoining: raft.isJoining };
      const text =
        peers.waitingFor?.message ?? `${directory.history?.name} ${JSON.stringify(state)}`;
      return `machine ${id} is node ${raft.id}, key ${directory.key.publicKey}: ${text}`;
    });
    const lists = this.#histories.all.map(
      ({ name, members }) => `${name}: ${JSON.stringify(members)}`,
    );
    return ["", ...machines, ...lists].join("\n");
  }

  // --- Machines

  get #machines(): readonly Machine[] {
    return this.#cluster.nodes;
  }

  get #spares(): Machine[] {
    return this.#machines.filter(({ setup }) => setup === null);
  }

  get #leaders(): Machine[] {
    return this.#machines.filter(({ node }) => node?.raft.getState().isLeader === true);
  }

  #findSpare(history: History | undefined): Machine | undefined {
    const taken = history?.members.members.map((member) => this.#getMachine(member));
    return this.#spares.findLast((machine) => !taken?.includes(machine));
  }

  #getMachine({ addresses }: Member): Machine {
    return this.#machines[toEndpoint(addresses[0]!.split(":")[0]!)]!;
  }

  #configure(machine: Machine, all: readonly Machine[]): Setup {
    const listed = all.map(({ id }) => id);
    this.#configs.set(machine, listed);
    const isEmbedded = this.#cluster.tuning.faults.kinds.includes("embed");
    return { id: listed.indexOf(machine.id), listed, isEmbedded };
  }

  #draw(machines: readonly Machine[], count: number): Machine[] {
    const left = [...machines];
    const length = Math.min(count, left.length);
    return Array.from({ length }, () => left.splice(this.#prng.int(0, left.length - 1), 1)[0]!);
  }
}
