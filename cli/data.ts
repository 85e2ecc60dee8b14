/** `mprpc data`: looks at the data directory of a node that does not run, and makes backups. */
import { performance } from "node:perf_hooks";
import { BackupError } from "../kvserver/data/backupFormat.js";
import { dump } from "../kvserver/data/dump.js";
import { exportState } from "../kvserver/data/exportState.js";
import { importState } from "../kvserver/data/importState.js";
import { list } from "../kvserver/data/list.js";
import { recover } from "../kvserver/data/recover.js";
import { verify } from "../kvserver/data/verify.js";
import { Interrupted, type DataWorld } from "../kvserver/data/world.js";
import { dataDirOf, parseNodeId } from "../kvserver/process/serverCommand.js";
import { storageExitCode } from "../kvserver/process/storageExitCode.js";
import {
  confirm,
  exitCodes,
  parseInteger,
  UsageError,
  type Command,
  type Terminal,
  type Values,
} from "../lib/commandLine.js";
import { nodeFs } from "../raft/persister/disk/nodeFs.js";
import { findSubcommand } from "./subcommands.js";

const help = `Usage: mprpc data COMMAND ...

Looks at the data directory of a node that does not run, and makes backups of
it. Nothing in the directory is changed; the node can't start meanwhile.

  list DIR [--json]
      the directory's node, term, vote, log, segments, snapshots and damage
  dump DIR [--from I] [--to I] [--keys]
      the entries of the log, one on each line; --keys: only the length of
      values
  dump DIR --state [--keys]
      the keys and values of the snapshot, one pair on each line
  verify DIR [--json]
      check every checksum of every file, and whether the files fit together
  export DIR FILE [--through-log] [--force]
      a backup: all data of the newest snapshot, which is what was
      committed up to there. --through-log: with every entry of the log after
      it. That is newer, but the last entries may never have been committed.
      Stop a majority of the nodes, and take the one whose log ends last, by
      term and then by index (see list). --force: replace FILE
  import FILE -f NODES [-i N] [--data-dir DIR]
      the same as mprpc restore
  recover DIR [DIR...] --to NEW [--yes]
      when a majority of the nodes is lost for good: say which of the data
      directories that are left has the newest log, and what may be missing;
      then make a new cluster in the folder NEW, which begins with one node and
      the data that this log leads to. The directories may be copies

  -f, --file FILE    the node list
  -i, --id N         node N alone
  --data-dir DIR     where the nodes keep their data (default ./data, or the
                     environment variable KV_DATA_DIR); node 0 has DIR/node0
  -h, --help

Bytes in dumps: printable ASCII stands for itself, \\xNN for everything else.

Exit codes: 0 done; 2 wrong usage; 65 something is damaged; 73 no space; 74 the
disk failed; 77 a directory is in use or can't be used; 130 interrupted; 1
anything else. Errors name the file, the place in it, and what to do.
`;

const flags = {
  json: { type: "boolean" },
  from: { type: "string" },
  to: { type: "string" },
  keys: { type: "boolean" },
  state: { type: "boolean" },
  "through-log": { type: "boolean" },
  force: { type: "boolean" },
  file: { type: "string", short: "f" },
  id: { type: "string", short: "i" },
  "data-dir": { type: "string" },
  yes: { type: "boolean" },
} as const;

/** The operands and the flags of each subcommand. */
const commands = {
  list: { takes: ["DIR"], flags: ["json"] },
  dump: { takes: ["DIR"], flags: ["from", "to", "keys", "state"] },
  verify: { takes: ["DIR"], flags: ["json"] },
  export: { takes: ["DIR", "FILE"], flags: ["through-log", "force"] },
  import: { takes: ["FILE"], flags: ["file", "id", "data-dir"] },
  recover: { takes: ["DIR", "[DIR...]"], flags: ["to", "yes"] },
};

const machine = { fs: nodeFs, now: () => performance.now() };

export const command = dataCommand(machine);

/** @param world the disk and the clock, which tests replace. */
export function dataCommand(world: Pick<DataWorld, "fs" | "now">): Command<typeof flags> {
  return {
    help,
    flags,
    subcommands: commands,
    exitCodeOf,
    async run(values, operands, terminal) {
      findSubcommand("data", commands, operands, values);
      const whole = dataWorldOf(terminal, world);
      try {
        const [name, ...directories] = operands;
        return name === "recover"
          ? await recoverFrom(directories, values, whole, terminal)
          : await runOne(operands, values, whole);
      } catch (error) {
        throw whole.signal.aborted ? new Interrupted() : error;
      }
    },
  };
}

/** For a command that works on files until Ctrl-C. */
export function dataWorldOf(
  terminal: Terminal,
  world: Pick<DataWorld, "fs" | "now"> = machine,
): DataWorld {
  return {
    ...world,
    signal: terminal.interrupted(),
    env: terminal.env,
    stderrIsTty: terminal.stderrIsTty,
    writeOut: (text) => terminal.writeOut(text),
    writeErr: (text) => terminal.writeErr(text),
  };
}

function runOne(
  [name, first = "", second = ""]: readonly string[],
  values: Values<typeof flags>,
  world: DataWorld,
): Promise<number> {
  const json = values.json === true;
  if (name === "list") return list(first, json, world);
  if (name === "verify") return verify(first, json, world);
  if (name === "dump") {
    const { from, to, keys = false, state = false } = values;
    if (state && (from !== undefined || to !== undefined))
      throw new UsageError("--state excludes --from and --to: a snapshot has no entries");
    const range = { from: indexOf("--from", from) ?? 0, to: indexOf("--to", to) ?? Infinity };
    return dump({ directory: first, ...range, keysOnly: keys, state }, world);
  }
  if (name === "export") {
    const { "through-log": throughLog = false, force = false } = values;
    return exportState({ directory: first, file: second, throughLog, force }, world);
  }
  const { file: configPath } = values;
  if (configPath === undefined) throw new UsageError("-f FILE is missing: name the node list");
  const nodeId = parseNodeId(values.id);
  const dataDir = dataDirOf(values["data-dir"], world.env);
  return importState({ file: first, configPath, nodeId, dataDir }, world);
}

function recoverFrom(
  directories: readonly string[],
  values: Values<typeof flags>,
  world: DataWorld,
  terminal: Terminal,
): Promise<number> {
  const { to: dataDir } = values;
  if (dataDir === undefined) throw new UsageError("--to NEW is missing: name a new folder");
  const ask = (question: string): Promise<boolean> => confirm(terminal, question, values);
  return recover({ directories, dataDir, confirm: ask }, world);
}

function indexOf(flag: string, text: string | undefined): number | undefined {
  return text === undefined ? undefined : parseInteger(flag, text, 0, Number.MAX_SAFE_INTEGER);
}

/** For errors of the disk and of backups. */
export function exitCodeOf(error: unknown): number {
  if (error instanceof Interrupted) return exitCodes.interrupted;
  if (error instanceof BackupError) return exitCodes.damaged;
  return storageExitCode(error);
}
