/** `mprpc restore`: creates a new cluster from a backup. */
import { restore } from "../cluster/backup/restore.js";
import { resolveDataDir } from "../kvserver/process/serverCommand.js";
import { checkOperands, exitCodes, UsageError, type Command } from "../lib/commandLine.js";
import { createDataContext, getExitCode } from "./data.js";

const help = `Usage: mprpc restore FILE -f NODES [options]

Creates a new cluster from a backup, by writing the data directory of node 0 in
the config file NODES. Run it once, on the machine of node 0.
The other nodes start empty and copy the data from node 0.

First stop all nodes of the old cluster, and move their data directories away on
every machine. This command never overwrites data. If only one node has lost its
data, use "mprpc server --rebuild" instead.

  -f, --file NODES   the config file
  -i, --id N         not supported: each run would create a separate cluster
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
    if (values.id !== undefined)
      throw new UsageError(
        "restore has no -i, because each run creates a separate cluster: run it once, on the machine of node 0, " +
          "and start the other nodes with empty data directories",
      );
    const dataDir = resolveDataDir(values["data-dir"], terminal.env);
    await restore({ file, configPath, dataDir }, createDataContext(terminal));
    return exitCodes.done;
  },
};
