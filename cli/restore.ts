/** `mprpc restore`: creates a new cluster from a backup. */
import { importState } from "../kvserver/data/importState.js";
import { resolveDataDir, parseNodeId } from "../kvserver/process/serverCommand.js";
import { checkOperands, exitCodes, UsageError, type Command } from "../lib/commandLine.js";
import { createDataContext, getExitCode } from "./data.js";

const help = `Usage: mprpc restore FILE -f NODES [options]

Creates a new cluster from a backup, by writing a data directory for each node
in the config file NODES. It never overwrites data: the directories must not
exist. If the nodes run on several machines, run it on each machine with -i and
the same FILE before starting any node. To recover a single node, use
"mprpc server --rebuild" instead.

  -f, --file NODES   the config file
  -i, --id N         restore only node N
  --data-dir DIR     parent of the nodes' data directories; node 0 uses
                     DIR/node0 (default: KV_DATA_DIR, or ./data)
  -h, --help

Exit codes: 0 success; 2 usage error; 65 corrupt backup; 73 disk full; 74 I/O
error; 130 interrupted; 1 any other error.
`;

const flags = {
  file: { type: "string", short: "f" },
  id: { type: "string", short: "i" },
  "data-dir": { type: "string" },
} as const;

export const command: Command<typeof flags> = {
  help,
  flags,
  getExitCode,
  async run(values, operands, terminal) {
    checkOperands("restore", ["FILE"], operands);
    const [file = ""] = operands;
    const { file: configPath } = values;
    if (configPath === undefined)
      throw new UsageError("missing required option -f NODES (config file)");
    const nodeId = parseNodeId(values.id);
    const dataDir = resolveDataDir(values["data-dir"], terminal.env);
    await importState({ file, configPath, nodeId, dataDir }, createDataContext(terminal));
    const one = nodeId === null ? "" : ` -i ${nodeId}`;
    const start = `mprpc server -f ${configPath}${one} --data-dir ${dataDir}`;
    await terminal.writeOut(`Start the cluster: ${start}\n`);
    return exitCodes.done;
  },
};
