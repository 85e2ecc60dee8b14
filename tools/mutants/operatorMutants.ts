import type { Mutant } from "./mutant.js";

const plan = "cluster/members/memberChanges.ts";
const stateChecks = "cluster/replica/stateChecks.ts";
const maintenance = "cluster/status/maintenanceService.ts";
const writeBackup = "cluster/backup/writeBackup.ts";
const layer = "members";

/** Operational features: membership changes, replica consistency checks and backups. */
export const operatorMutants: readonly Mutant[] = [
  {
    name: "orphans of a lock's command survive",
    breaks: "after a signal to the process group, a script's child works under the next holder",
    layer: "commandLine",
    file: "cli/kv/runCommand.ts",
    from: "if (isEnding || wasTerminatedByOthers) descendants.includeOrphans();",
    to: "",
  },
  {
    name: "descendants of a lock's command not noted",
    breaks: "an orphan that has set its title works under the next holder",
    layer: "commandLine",
    file: "cli/kv/runCommand.ts",
    from: "descendants.note(child.pid!);",
    to: ";",
  },
  {
    name: "a lock ends the daemons of its command",
    breaks: "a process that has left the session is ended with the command",
    layer: "commandLine",
    file: "cli/kv/descendants.ts",
    from: "session !== ownSession || this.#dropped.has(pid)",
    to: "this.#dropped.has(pid)",
  },
  {
    name: "member removed without a majority",
    breaks:
      "an operator can remove a node although too few of the others are reachable for a quorum",
    layer,
    file: plan,
    from: "up <= voters.length / 2",
    to: "up < 1",
  },
  {
    name: "last voter removed",
    breaks: "an operator can remove the only voter",
    layer,
    file: plan,
    from: "voters.length === 0",
    to: "voters.length < 0",
  },
  {
    name: "certificate of a removed member accepted",
    breaks: "a new node can join with the certificate of a removed member",
    layer,
    file: plan,
    from: "if (owner === undefined && !isFormer) return;",
    to: "if (owner === undefined) return;",
  },
  {
    name: "member joins twice",
    breaks: "a retried join request adds a second member",
    layer,
    file: plan,
    from: "if (publicKey !== undefined && duplicate !== undefined)",
    to: "if (publicKey === undefined && duplicate !== undefined)",
  },
  {
    name: "replaced voter removed immediately",
    breaks: "a voter is removed before its replacement has caught up",
    layer,
    file: plan,
    from: '(other === old && old.role === "learner")',
    to: "other === old",
  },
  {
    name: "two replacements for one voter",
    breaks: "two new nodes can replace the same one",
    layer,
    file: plan,
    from: "if (other !== undefined) throw",
    to: "if (other?.id === -1) throw",
  },
  {
    name: "divergent replica keeps running",
    breaks: "a node keeps its data although it diverges from the majority",
    layer,
    file: stateChecks,
    from: "own !== 0 && own !== majority",
    to: "own !== 0 && own < 0",
  },
  {
    name: "replica discarded without a majority",
    breaks: "when all replicas differ, some adopt another replica's data, which may be corrupt",
    layer,
    file: stateChecks,
    from: "* 2 > hashes.length",
    to: "* 2 > 0",
  },
  {
    name: "backup without the last writes",
    breaks: "a partitioned node backs up stale data although stale backups were not allowed",
    layer: "backup",
    file: maintenance,
    from: "!(await reads.tryBarrier()) && !allowStale",
    to: "!(await reads.tryBarrier()) && allowStale === undefined",
  },
  {
    name: "backup not read back",
    breaks: "a backup is not verified after writing, so corruption goes undetected until restore",
    layer: "backup",
    file: writeBackup,
    from: "await readBack(temporary, summary, context);",
    to: "",
  },
  {
    name: "old backup lost",
    breaks: "a failed backup overwrites the previous one",
    layer: "backup",
    file: writeBackup,
    from: "`${file}.${process.pid}.tmp`",
    to: "file",
  },
];
