import type { Mutant } from "./mutant.js";

const layer = "replica";
const runner = "embed/machine/machineRunner.ts";

/** A custom state machine, and the link between its thread and the node's. */
export const replicaMutants: readonly Mutant[] = [
  {
    name: "barrier without a leader",
    breaks: "readBarrier resolves on a partitioned replica",
    layer,
    file: "embed/machine/customApplication.ts",
    from: "if (ageMs === undefined) return this.#retry(callId, 0, () => this.#read(callId));",
    to: "",
  },
  {
    name: "barrier overtakes apply",
    breaks: "readBarrier resolves while earlier commands are still being applied",
    layer,
    file: runner,
    from: "this.#last = this.#last.then(() => { if (failure === null)",
    to: "void Promise.resolve().then(() => { if (failure === null)",
  },
  {
    name: "commands applied during a snapshot",
    breaks: "a streamed snapshot includes commands that are applied again after it",
    layer,
    file: runner,
    from: 'return this.#enqueue("snapshot", async () => {',
    to: "return ((step: () => Promise<void>) => this.#last.then(step))(async () => {",
  },
  {
    name: "snapshot overtakes its commands",
    breaks: "a snapshot lacks the last commands before its index",
    layer,
    file: "embed/machine/remoteMachine.ts",
    from: "snapshot(kind: SnapshotKind): RawSnapshot { void this.flush();",
    to: "snapshot(kind: SnapshotKind): RawSnapshot {",
  },
  {
    name: "exceptions not hashed",
    breaks: "a replica on which apply throws diverges unnoticed",
    layer,
    file: runner,
    from: "this.#header.failed++;",
    to: "",
  },
  {
    name: "hashes compared across versions",
    breaks: "an upgraded replica stops because its hash function has changed",
    layer,
    file: "cluster/replica/stateChecks.ts",
    from: "if (hash_version !== (machine.hashVersion ?? 0)) return;",
    to: "",
  },
  {
    name: "lost result reported as not applied",
    breaks: "a command that a snapshot contains is reported as rejected",
    layer,
    file: "embed/machine/customApplication.ts",
    from: 'error.mayHaveHappened ? "RESULT_LOST" : "INVALID_ARGUMENT"',
    to: '"INVALID_ARGUMENT"',
  },
];
