/** `mprpc data`: inspects and exports the data directory of a stopped node. */
import { statSync } from "node:fs";
import { performance } from "node:perf_hooks";
import { BackupError } from "../cluster/backup/backupFormat.js";
import { dump } from "./data/dump.js";
import { exportState } from "./data/export.js";
import { list } from "./data/list.js";
import { recover } from "./data/recover.js";
import { verify, verifyBackup } from "./data/verify.js";
import { Interrupted, type DataContext } from "../cluster/backup/dataContext.js";
import { storageExitCode } from "./server/storageExitCode.js";
import { kvFormat } from "../kvserver/backup/kvFormat.js";
import {
  confirm,
  exitCodes,
  parseInteger,
  UsageError,
  type Command,
  type Terminal,
  type Values,
} from "./commandLine.js";
import { nodeFs } from "../lib/nodeFs.js";
import { findSubcommand } from "./subcommands.js";

const help = `Usage: mprpc data COMMAND ...

Inspects and exports the data directory of a stopped node. The directory is not
modified, but it is locked, so the node can't start until the command exits.

  list DIR [--json]
      show the cluster ID, node ID, term, vote, log, segments, snapshots and any
      corruption
  dump DIR [--from I] [--to I] [--keys]
      print the log entries, one per line. --keys: print lengths instead of
      values
  dump DIR --state [--keys]
      print the snapshot's keys and values, one pair per line, or the bytes of a
      custom state machine's snapshot
  verify DIR [--json]
      verify all checksums, and that the files are consistent with each other
  verify FILE [--json]
      verify a backup, including one from "etcdctl snapshot save"
  export DIR FILE [--through-log] [--force]
      write a backup from the latest snapshot, which holds only committed data.
      --through-log: also apply all later log entries; the most recent may be
      uncommitted. Stop a majority of the nodes and export the one with the most
      up-to-date log, by term and then index (see list). Not supported for a
      custom state machine. --force: overwrite FILE
  recover DIR [DIR...] --to NEW [--yes]
      recover from a permanent loss of quorum: report which surviving data
      directory has the most up-to-date log and which writes may be lost, then
      create a single-node cluster from that log in the directory NEW. The
      directories may be copies

  -h, --help

Dumps show printable ASCII as is, and all other bytes as \\xNN.

Exit codes: 0 success; 2 usage error; 65 data corruption; 73 disk full; 74 I/O
error; 77 directory locked or unusable; 130 interrupted; 1 any other error.
`;

const flags = {
  json: { type: "boolean" },
  from: { type: "string" },
  to: { type: "string" },
  keys: { type: "boolean" },
  state: { type: "boolean" },
  "through-log": { type: "boolean" },
  force: { type: "boolean" },
  yes: { type: "boolean" },
} as const;

/** Operands and flags accepted by each subcommand. */
const commands = {
  list: { takes: ["DIR"], flags: ["json"] },
  dump: { takes: ["DIR"], flags: ["from", "to", "keys", "state"] },
  verify: { takes: ["DIR"], flags: ["json"] },
  export: { takes: ["DIR", "FILE"], flags: ["through-log", "force"] },
  recover: { takes: ["DIR", "[DIR...]"], flags: ["to", "yes"] },
};

const machine = { fs: nodeFs, now: () => performance.now() };

export const command = dataCommand(machine);

/** @param context file system and clock; tests inject their own. */
export function dataCommand(context: Pick<DataContext, "fs" | "now">): Command<typeof flags> {
  return {
    help,
    flags,
    subcommands: commands,
    getExitCode,
    async run(values, operands, terminal) {
      findSubcommand("data", commands, operands, values);
      const whole = createDataContext(terminal, context);
      try {
        const [name, ...directories] = operands;
        if (name !== "recover") return await runOne(operands, values, whole);
        if (values.to === undefined)
          throw new UsageError("missing required option --to NEW (output directory)");
        const ask = (question: string): Promise<boolean> => confirm(terminal, question, values);
        return await recover({ directories, dataDir: values.to, confirm: ask }, kvFormat, whole);
      } catch (error) {
        throw whole.signal.aborted ? new Interrupted() : error;
      }
    },
  };
}

/** Creates the context for a file operation that Ctrl-C can interrupt. */
export function createDataContext(
  terminal: Terminal,
  context: Pick<DataContext, "fs" | "now"> = machine,
): DataContext {
  return {
    ...context,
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
  context: DataContext,
): Promise<number> {
  const json = values.json === true;
  if (name === "list") return list(first, json, context);
  if (name === "verify") {
    const isFile = statSync(first, { throwIfNoEntry: false })?.isFile() === true;
    return (isFile ? verifyBackup : verify)(first, json, kvFormat, context);
  }
  if (name === "dump") {
    const { from, to, keys = false, state = false } = values;
    if (state && (from !== undefined || to !== undefined))
      throw new UsageError(
        "--state can't be combined with --from or --to: a snapshot has no log entries",
      );
    const range = { from: parseIndex("--from", from) ?? 0, to: parseIndex("--to", to) ?? Infinity };
    return dump({ directory: first, ...range, keysOnly: keys, state }, kvFormat, context);
  }
  const { "through-log": throughLog = false, force = false } = values;
  return exportState({ directory: first, file: second, throughLog, force }, kvFormat, context);
}

function parseIndex(flag: string, text: string | undefined): number | undefined {
  return text === undefined ? undefined : parseInteger(flag, text, 0, Number.MAX_SAFE_INTEGER);
}

/** Maps storage and backup errors to exit codes. */
export function getExitCode(error: unknown): number {
  if (error instanceof Interrupted) return exitCodes.interrupted;
  if (error instanceof BackupError) return exitCodes.corrupt;
  return storageExitCode(error);
}
