import { RemovedError } from "../../../cluster/node/removedError.js";
import { SplitBrainError } from "../../../lib/splitBrainError.js";
import { MemoryDisk } from "../../support/memoryDisk.js";
import { DurableState } from "../durableState.js";
import type { Invariants } from "../invariants.js";
import type { SimNode } from "../nodeKind.js";
import type { MachineContext, Setup } from "./context.js";
import { check, type Directory } from "./histories.js";
import { MachineProcess } from "./machineProcess.js";

/** A machine with a fixed address. Over time it can hold different disks, member IDs and clusters. */
export class Machine implements SimNode {
  readonly id: number;
  /** Null while the machine is spare. */
  setup: Setup | null = null;
  disk!: MemoryDisk;
  /** Undefined until a process has opened the disk. */
  directory: Directory | undefined;
  /** When the machine first became a cluster member since its disk was last replaced. */
  memberSince = Infinity;
  process: MachineProcess | null = null;
  /** If positive, the machine crashes during that disk operation from now. */
  operationsToCrash = 0;
  isHeldDown = false;
  /** Whether its last start was rejected. */
  wasRejected = false;
  readonly #context: MachineContext;

  // `Invariants` assumes a single history, so it is shown no state. `Histories` does the checking instead.
  readonly core = null;
  readonly durable: DurableState;
  readonly knownVersion = 0;
  readonly isJoining = false;
  readonly lastApplied = 0;

  constructor(id: number, context: MachineContext, invariants: Invariants) {
    this.id = id;
    this.#context = context;
    this.durable = new DurableState(id, invariants);
    this.#insert(new MemoryDisk());
  }

  get node(): MachineProcess["node"] {
    return this.process?.node ?? null;
  }

  /** Whether the machine is set up, but belongs to no cluster yet. */
  get isBlank(): boolean {
    return this.setup !== null && this.directory?.history === undefined;
  }

  start(): void {
    if (this.process !== null || this.setup === null || this.isHeldDown) return;
    const { clock, sockets, prng, fail } = this.#context;
    const process = (this.process = new MachineProcess(this, this.#context));
    sockets.tcp.powerOn(this.id);
    const boot = (): void => {
      this.event("starts", JSON.stringify(this.setup));
      process.boot().catch((error: Error) => process.hasExited || fail(error));
    };
    // `VirtualNode` can attribute sockets and timers to only one process per event.
    clock.after(prng.between(0, 20), () => process.run(boot));
  }

  started(directory: Directory): void {
    this.directory = directory;
    if (this.setup!.id !== directory.id)
      this.#context.count(this.setup!.isEmbedded ? "ID from the cluster" : "join");
    this.setup!.id = directory.id;
    this.wasRejected = false;
    this.#context.started(this.id);
    if (this.setup!.newNode !== "rebuild") return;
    delete this.setup!.newNode;
    directory.wasRebuilt = true;
    this.#context.count("rebuild");
  }

  crash(): void {
    const { clock, sockets, prng, downMs, count } = this.#context;
    if (this.process !== null) {
      this.event("crashes");
      count(this.isBlank ? "crash without a cluster" : "crash");
      this.process.hasExited = true;
      this.process = null;
      sockets.tcp.processExited(this.id, prng.chance(0.5));
      this.disk.crash(() => prng.chance(0.5));
    }
    clock.after(downMs(), () => this.start());
  }

  /** Replaces the disk, and restarts the machine with `setup`. */
  reinstall(setup: Setup | null, disk = new MemoryDisk(), directory?: Directory): void {
    this.crash();
    this.event("gets another disk");
    if (this.directory !== undefined) this.directory.wasLost = true;
    if (this.directory?.history !== undefined)
      this.#context.oldDisks.push({
        disk: this.disk,
        directory: this.directory,
        setup: this.setup!,
      });
    this.setup = setup;
    this.directory = directory;
    this.memberSince = Infinity;
    this.#insert(disk);
  }

  decommission(): void {
    this.reinstall(null);
  }

  /** Copies that never meet can't be detected, so the operator stops this one before it does harm. */
  copyStarted(): void {
    check(!this.setup!.original!.isReachable(), "a copy started beside its original");
    this.decommission();
  }

  exitAsRejected(error: Error): void {
    const { original, id } = this.setup!;
    this.event(error.message);
    this.wasRejected = true;
    this.#context.count(original ? "copy rejected" : "start rejected");
    if (original !== undefined || id < 0) this.decommission();
    else this.crash();
  }

  /** The operator keeps the other history. */
  exitOnProbation(error: Error): void {
    this.event(error.message);
    this.decommission();
  }

  exitWith(failure: Error): void {
    const directory = this.directory!;
    const { history, id } = directory;
    if (
      history?.wasRolledBack &&
      (failure instanceof SplitBrainError || failure instanceof RemovedError)
    ) {
      this.#context.count("contradicted");
      return this.crash();
    }
    if (!(failure instanceof RemovedError)) throw failure;
    check(history!.isRevoked(directory), `healthy node ${id} of ${history!.name} exits as removed`);
    this.#context.count("exit as removed");
    this.decommission();
  }

  event(...what: string[]): void {
    this.#context.trace.add(this.#context.clock.now, `machine ${this.id}`, ...what);
  }

  #insert(disk: MemoryDisk): void {
    const { clock, prng, count } = this.#context;
    this.disk = disk;
    disk.defer = (task) => {
      const { process } = this;
      clock.after(prng.between(0, 20), () => process?.run(task));
    };
    disk.fault = () => {
      disk.calls.length = 0;
      if (this.operationsToCrash <= 0 || --this.operationsToCrash > 0) return null;
      count("crash in a write");
      this.crash();
      return "EIO";
    };
  }

  pause(): void {}
  resume(): void {}
  drift(): void {}
  transfer(): void {}
  changeMembers(): void {}
  update(): void {}
  retire(): void {}
}
