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
    from: "if (ageMs === undefined) return request.finish(retry);",
    to: "",
  },
  {
    name: "barrier overtakes apply",
    breaks: "readBarrier resolves while earlier commands are still being applied",
    layer,
    file: runner,
    from: "this.#isExecuting || this.#completedStep < step",
    to: "false",
  },
  {
    name: "commands applied during a snapshot",
    breaks: "a streamed snapshot includes commands that are applied again after it",
    layer,
    file: runner,
    from: "const result = await this.#execute(step);",
    to: "if (step.kind === Kind.SNAPSHOT) { void this.#snapshot(step.id).then((it) => stub.Complete({ ...it, id: step.id })).catch(() => {}); this.#completedStep = step.id; this.#isExecuting = false; continue; } const result = await this.#execute(step);",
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
    name: "any exception is a rejection",
    breaks: "a bug in apply drops acknowledged commands",
    layer,
    file: runner,
    from: "!(error instanceof CommandRejectedError)",
    to: "false",
  },
  {
    name: "diverged replica restarts",
    breaks: "a replica that has stopped as diverged serves its state again",
    layer,
    file: "cluster/node/nodeStorage.ts",
    from: "await assertNotDiverged(directory, fs);",
    to: "",
  },
  {
    name: "snapshots in lockstep",
    breaks: "all replicas pause for their snapshots at once",
    layer,
    file: "embed/machine/customServer.ts",
    from: "!claims.includes(true)",
    to: "true",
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
    from: "mayHaveHappened ? Kind.RESULT_LOST : Kind.INVALID",
    to: "Kind.INVALID",
  },
];
