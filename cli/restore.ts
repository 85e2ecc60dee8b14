/** `mprpc restore`: begins a new cluster with a backup. */
import { importState } from "../kvserver/data/importState.js";
import { dataDirOf, parseNodeId } from "../kvserver/process/serverCommand.js";
import { checkOperands, exitCodes, UsageError, type Command } from "../lib/commandLine.js";
import { dataWorldOf, exitCodeOf } from "./data.js";

const help = `Usage: mprpc restore FILE -f NODES [options]

Begins a new cluster with a backup: makes the data directories of the nodes in
the node list NODES. It never replaces data: the directories must not exist yet.
If the nodes run on several machines, run it on each of them with -i and the
same FILE, before any node starts. To bring back a single node, use
"mprpc server --rebuild" instead.

  -f, --file NODES   the node list
  -i, --id N         make the directory of node N alone
  --data-dir DIR     where the nodes keep their data (default ./data, or the
                     environment variable KV_DATA_DIR); node 0 has DIR/node0
  -h, --help

Exit codes: 0 done; 2 wrong usage; 65 the backup is damaged; 73 no space; 74 the
disk failed; 130 interrupted; 1 anything else.
`;

const flags = {
  file: { type: "string", short: "f" },
  id: { type: "string", short: "i" },
  "data-dir": { type: "string" },
} as const;

export const command: Command<typeof flags> = {
  help,
  flags,
  exitCodeOf,
  async run(values, operands, terminal) {
    checkOperands("restore", ["FILE"], operands);
    const [file = ""] = operands;
    const { file: configPath } = values;
    if (configPath === undefined) throw new UsageError("-f NODES is missing: name the node list");
    const nodeId = parseNodeId(values.id);
    const dataDir = dataDirOf(values["data-dir"], terminal.env);
    await importState({ file, configPath, nodeId, dataDir }, dataWorldOf(terminal));
    const one = nodeId === null ? "" : ` -i ${nodeId}`;
    const start = `mprpc server -f ${configPath}${one} --data-dir ${dataDir}`;
    await terminal.writeOut(`Start the cluster: ${start}\n`);
    return exitCodes.done;
  },
};
