import type { Mutant } from "./mutant.js";

const plan = "kvserver/members/plan.ts";
const stateChecks = "kvserver/service/stateChecks.ts";
const maintenance = "kvserver/service/maintenanceService.ts";
const writeBackup = "kvserver/data/writeBackup.ts";
const layer = "members";

/** What an operator relies on: changes of members, the comparison of replicas, and backups. */
export const operatorMutants: readonly Mutant[] = [
  {
    name: "member removed without a majority",
    breaks: "an operator can remove a node although too few of the others answer",
    layer,
    file: plan,
    from: "up <= voters.length / 2",
    to: "up < 1",
  },
  {
    name: "last voter removed",
    breaks: "an operator can remove the only node that votes",
    layer,
    file: plan,
    from: "voters.length === 0",
    to: "voters.length < 0",
  },
  {
    name: "certificate of a removed member accepted",
    breaks: "a new node can join with the files of a removed one",
    layer,
    file: plan,
    from: "if (owner === undefined && !isFormer) return;",
    to: "if (owner === undefined) return;",
  },
  {
    name: "member joins twice",
    breaks: "a node whose request to join is repeated becomes two members",
    layer,
    file: plan,
    from: "if (storageId !== undefined && repeated !== undefined)",
    to: "if (storageId === undefined && repeated !== undefined)",
  },
  {
    name: "replaced voter leaves at once",
    breaks: "a voter leaves before the node that replaces it has the data",
    layer,
    file: plan,
    from: '(other === old && old.role === "learner")',
    to: "other === old",
  },
  {
    name: "two successors of one voter",
    breaks: "two new nodes can replace the same one",
    layer,
    file: plan,
    from: "if (other !== undefined) throw",
    to: "if (other?.id === -1) throw",
  },
  {
    name: "new address of a member ignored",
    breaks: "the other nodes look for a member that has moved at its old address",
    layer,
    file: plan,
    from: "addresses.join() === member.addresses.join() && ",
    to: "",
  },
  {
    name: "replica with other data goes on",
    breaks: "a node whose data differs from that of the majority keeps it",
    layer,
    file: stateChecks,
    from: "own !== 0 && own !== majority",
    to: "own !== 0 && own < 0",
  },
  {
    name: "right data given up without a majority",
    breaks: "when all replicas differ, some take the data of another one, which may be wrong",
    layer,
    file: stateChecks,
    from: "* 2 > hashes.length",
    to: "* 2 > 0",
  },
  {
    name: "backup without the last writes",
    breaks: "a node that is cut off makes a backup of old data, though nobody has allowed that",
    layer: "backup",
    file: maintenance,
    from: "ageMs < 0 && !allowStale",
    to: "ageMs < -1",
  },
  {
    name: "backup not read back",
    breaks: "nobody notices that the disk has stored a backup wrong until it is needed",
    layer: "backup",
    file: writeBackup,
    from: "await readBack(temporary, summary, world);",
    to: "",
  },
  {
    name: "old backup lost",
    breaks: "a new backup that fails has already replaced the old one",
    layer: "backup",
    file: writeBackup,
    from: "`${file}.${process.pid}.tmp`",
    to: "file",
  },
];
