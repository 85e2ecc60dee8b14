import type { Environment } from "../../lib/environment.js";
import {
  bytesPerRequest,
  getScheduler,
  urgent,
  type Job,
  type Scheduler,
} from "../../lib/scheduler.js";
import type { Logger } from "../../lib/logger.js";
import type { ApplyMsg, CommandMsg, SnapshotMsg } from "../../raft/applyMsg.js";
import type { SnapshotMeta } from "../../raft/core/types.js";
import type { DiskSpace, SnapshotReader } from "../../raft/persister/persister.js";
import { readAhead } from "../../lib/readAhead.js";
import type { Raft } from "../../raft/raft.js";
import { checkKind } from "../../kvserver/state/log/entries.js";
import type { KvOptions } from "../../kvserver/options.js";
import type { StateSnapshot } from "../../kvserver/state/stateSnapshot.js";
import type { PackedOutcome } from "../../kvserver/state/packedOutcome.js";
import { KvStateMachine } from "../../kvserver/state/stateMachine.js";
import { restoreState } from "../../kvserver/state/stateRestore.js";
import type { LogClock } from "./logClock.js";
import type { Proposal, Proposals } from "./proposals.js";
import { SnapshotTaker } from "./snapshotTaker.js";

export interface AppliedStateConfig {
  readonly raft: Pick<Raft, "snapshot" | "condInstallSnapshot">;
  readonly options: KvOptions;
  readonly log: Logger;
  readonly environment: Pick<Environment, "now" | "setTimer">;
  readonly proposals: Pick<Proposals, "take" | "applied" | "installed">;
  /** Called whenever applying pauses: after a batch, and before an entry that takes several ticks. */
  readonly onProgress: () => void;
  readonly space: () => DiskSpace;
  readonly clock: Pick<LogClock, "reached">;
}

export interface BackupSnapshot {
  /** The last log entry included in the state. */
  readonly meta: SnapshotMeta;
  readonly snapshot: StateSnapshot;
}

interface PendingRead {
  readonly index: number;
  readonly serve: () => void;
}

const snapshotReadBytes = 256 * 1024;
/** Owns the state machine: applies committed entries, tracks the applied index and manages snapshots. */
export class AppliedState {
  /** Called after each command and each installed snapshot, with its index. */
  onApplied: (index: number, machine: KvStateMachine) => void = () => {};
  /** Called for each Check command before it is marked as applied. Throwing stops the node. */
  onCheck: (index: number, command: Uint8Array, machine: KvStateMachine) => void = () => {};
  readonly #raft: AppliedStateConfig["raft"];
  readonly #log: Logger;
  readonly #clock: AppliedStateConfig["clock"];
  readonly #proposals: AppliedStateConfig["proposals"];
  readonly #onProgress: () => void;
  readonly #scheduler: Scheduler;
  readonly #snapshots: SnapshotTaker;
  #machine: KvStateMachine;
  #lastApplied = 0;
  #lastTerm = 0;
  /** True while an entry is partly applied. */
  #isApplying = false;
  /** Non-null while a job of `runBetweenEntries` is running. Call `resume` when it has finished. */
  #pause: { resume: () => void } | null = null;
  #reads: PendingRead[] = [];

  constructor(config: AppliedStateConfig) {
    const { raft, options, log, space, clock } = config;
    this.#raft = raft;
    this.#clock = clock;
    this.#log = log;
    this.#proposals = config.proposals;
    this.#onProgress = config.onProgress;
    this.#scheduler = getScheduler(config.environment);
    this.#snapshots = new SnapshotTaker({ raft, options, log, space });
    this.#machine = this.#logSkipped(new KvStateMachine());
  }

  get machine(): KvStateMachine {
    return this.#machine;
  }

  get lastApplied(): number {
    return this.#lastApplied;
  }

  /** True while an entry is partly applied. Only `machine.data` can be read consistently then. */
  get isApplying(): boolean {
    return this.#isApplying;
  }

  /** The term of the entry at `lastApplied`. */
  get lastTerm(): number {
    return this.#lastTerm;
  }

  /** See `SnapshotTaker.snapshotForBackup`. Also returns null while an entry is partly applied. */
  snapshotForBackup(): BackupSnapshot | null {
    if (this.#isApplying) return null;
    const snapshot = this.#snapshots.snapshotForBackup(this.#machine);
    const meta = { index: this.#lastApplied, term: this.#lastTerm };
    return snapshot === null ? null : { meta, snapshot };
  }

  /** Calls `serve` as soon as the entry at `index` is applied. */
  whenApplied(index: number, serve: () => void): void {
    if (index <= this.#lastApplied) serve();
    else this.#reads.push({ index, serve });
  }

  /**
   * Runs a job that reads state without history, and applies no entries until it has finished. Returns false, without
   * running it, while an entry, a snapshot or another such job is in progress.
   */
  runBetweenEntries<Result>(
    job: Job<Result>,
    done: (result: Result) => void,
    fail: (error: unknown) => void,
  ): boolean {
    if (this.#isApplying || this.#pause !== null || this.#lastApplied === 0) return false;
    const pause = { resume: (): void => {} };
    this.#pause = pause;
    const resumeAfter =
      <T>(callback: (value: T) => void) =>
      (value: T): void => {
        this.#pause = null;
        pause.resume();
        callback(value);
      };
    this.#scheduler.run(job, urgent, resumeAfter(done), resumeAfter(fail));
    return true;
  }

  /** Applies messages in order. Returns a promise if it has to wait for a snapshot or a large transaction. */
  apply(batch: readonly ApplyMsg[], from = 0): void | Promise<void> {
    for (let i = from; i < batch.length; i++) {
      const pause = this.#pause;
      if (pause !== null)
        return new Promise<void>((resolve) => (pause.resume = resolve)).then(() =>
          this.apply(batch, i),
        );
      const message = batch[i]!;
      const rest = message.commandValid
        ? this.#applyCommand(message)
        : this.#installSnapshot(message);
      if (rest === undefined) continue;
      if (i > 0) this.#reportProgress();
      return rest.then(() => this.apply(batch, i + 1));
    }
    this.#reportProgress();
  }

  #reportProgress(): void {
    // Advance the clock first: waiting callbacks, such as lease renewals, may depend on the log time.
    this.#clock.reached(this.#machine.logTimeMs);
    this.#serveReads();
    this.#proposals.applied(this.#lastApplied, this.#lastTerm);
    this.#onProgress();
  }

  #applyCommand(message: CommandMsg): void | Promise<void> {
    const { command, commandIndex, clusterVersion } = message;
    // `SnapshotMsg.open` may have returned a newer snapshot, which includes this command.
    if (commandIndex <= this.#lastApplied) return;
    if (clusterVersion !== undefined) this.#machine.raiseVersion(clusterVersion);
    const proposal = this.#proposals.take(message);
    const started = this.#machine.begin(command, commandIndex, proposal?.output ?? null);
    if (typeof started === "number") return this.#finish(message, started, proposal);
    this.#isApplying = true;
    const job = this.#finishAfter(started, message, proposal);
    let hasSucceeded = false;
    const finished = new Promise<void>((resolve, reject) => {
      const succeed = (): void => {
        hasSucceeded = true;
        resolve();
      };
      // The first step decodes and authorizes the whole command.
      this.#scheduler.spend(Math.floor(command.length / bytesPerRequest));
      this.#scheduler.run(job, urgent, succeed, reject);
    });
    return hasSucceeded ? undefined : finished;
  }

  *#finishAfter(job: Job<PackedOutcome>, message: CommandMsg, proposal?: Proposal): Job {
    const outcome = yield* job;
    this.#isApplying = false;
    this.#finish(message, outcome, proposal);
  }

  #finish(message: CommandMsg, outcome: PackedOutcome, proposal?: Proposal): void {
    const { command, commandIndex, commandTerm } = message;
    if (command[0] === checkKind) this.onCheck(commandIndex, command, this.#machine);
    this.#lastApplied = commandIndex;
    this.#lastTerm = commandTerm;
    this.onApplied(commandIndex, this.#machine);
    proposal?.applied(outcome);
    this.#snapshots.applied(command.length, commandIndex, this.#machine);
  }

  #serveReads(): void {
    let count = 0;
    while (count < this.#reads.length && this.#reads[count]!.index <= this.#lastApplied) count++;
    if (count === 0) return;
    for (const read of this.#reads.splice(0, count)) read.serve();
  }

  async #installSnapshot(message: SnapshotMsg): Promise<void> {
    const { snapshotIndex, snapshotTerm } = message;
    if (!this.#raft.condInstallSnapshot(snapshotTerm, snapshotIndex)) return;
    const reader = await message.open();
    try {
      // Release the old state first, so that both are never in memory together. Reads block while `#lastApplied` is 0,
      // and a failure stops the node.
      this.#machine = new KvStateMachine();
      this.#lastApplied = 0;
      const restored = await restoreState(readAll(reader));
      this.#machine = this.#logSkipped(restored);
      this.#lastApplied = reader.meta.index;
      this.#lastTerm = reader.meta.term;
      this.#snapshots.restart();
      this.#proposals.installed();
      this.onApplied(this.#lastApplied, restored);
      this.#log.info(
        { index: reader.meta.index, term: reader.meta.term, keys: restored.keyCount },
        "snapshot installed",
      );
    } finally {
      await reader.close();
    }
  }

  #logSkipped(machine: KvStateMachine): KvStateMachine {
    machine.onUndecodable = (index, err) =>
      this.#log.error({ index, err }, "skipped a command that this version cannot decode");
    return machine;
  }
}

function readAll(reader: SnapshotReader): AsyncGenerator<Uint8Array> {
  return readAhead(Math.ceil(reader.size / snapshotReadBytes), (part) =>
    reader.read(part * snapshotReadBytes, snapshotReadBytes),
  );
}
