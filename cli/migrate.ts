/** `mprpc-raft migrate`: migrates and verifies the data of a C++ cluster. */

import { readFile } from "node:fs/promises";
import { Clerk } from "../clerk/index.js";
import { bytes } from "../clerk/values/codecs.js";
import { findNodeDirectory, inspect } from "../cluster/backup/inspectDirectory.js";
import { replayLog } from "../kvserver/backup/kvFormat.js";
import { decodeBoostOp } from "../kvserver/state/cpp/boostOp.js";
import type { KvStateMachine } from "../kvserver/state/kvStateMachine.js";
import { equalBytes, toLatin1 } from "../lib/bytes.js";
import { getErrorMessage } from "../lib/errors.js";
import { quoteKey } from "../lib/escape.js";
import { nodeFs } from "../lib/files/nodeFs.js";
import {
  printError,
  exitCodes,
  readInput,
  UsageError,
  type Command,
  type Terminal,
  type Values,
} from "./commandLine.js";
import { parseBytes } from "./kv/notation.js";
import { clusterFlags, parseTimeout, withClerk } from "./openClerk.js";

const description = `Migrates the data of a C++ cluster. Stop all writers first, and keep the C++
nodes running: a restart erases their data.`;

const notes = `Exit codes: 0 verified or repaired; 1 a key is missing or differs, or a request
failed; 2 usage error.`;

const flags = {
  "--from <cpp_file>": "the config file of the C++ cluster",
  "--escaped": "\\xNN in KEYS is one byte; a backslash is \\x5c",
  "--repair": "rewrite each mismatched key on all nodes with the C++ leader's value",
  ...clusterFlags,
} as const;

const subcommands = {
  copy: {
    operands: "<keys>",
    description: `copy keys from any C++ cluster to a new cluster, then read each key from both
      and compare. KEYS is a file with one key per line, or "-" for standard input; C++ nodes can't list
      their keys`,
    flags: ["from", "escaped"],
    run: copy,
  },
  check: {
    operands: "<dir>",
    description: `during a rolling replacement of C++ nodes: compare every key in a new node's
      log with the value that the C++ leader serves. DIR is that node's data directory, such as
      data/node2; the node keeps running`,
    flags: ["repair"],
    run: check,
  },
};

const maxKeyListBytes = 256 * 1024 * 1024;

export const command: Command<typeof flags> = {
  name: "npx mprpc-raft migrate",
  description,
  notes,
  flags,
  subcommands,
  run(values, operands, terminal) {
    const { run } = subcommands[operands[0] as keyof typeof subcommands];
    return withClerk(values, terminal, {}, (clerk) => run(clerk, operands[1]!, values, terminal));
  },
};

async function copy(
  target: Clerk,
  keyFile: string,
  values: Values<typeof flags>,
  terminal: Terminal,
): Promise<number> {
  if (values.from === undefined)
    throw new UsageError("missing required option --from CPP_FILE (C++ cluster config file)");
  const list = await (keyFile === "-" ? readInput(terminal, maxKeyListBytes) : readFile(keyFile));
  const lines = new Set(new TextDecoder().decode(list).split(/\r?\n/));
  lines.delete("");
  if (lines.size === 0)
    throw new UsageError(`no keys found in ${keyFile}: expected one key per line`);
  const keys = [...lines].map((line) => parseBytes(line, values));
  const source = new Clerk(values.from, { allowPlaintext: true, ...parseTimeout(values) });
  const fromSource = (key: Uint8Array) =>
    explain("read", key, "the C++ cluster", source.withCodec(bytes).get(key));
  const fromTarget = (key: Uint8Array) =>
    explain("read", key, "the new cluster", target.withCodec(bytes).get(key));
  const copied: Uint8Array[] = [];
  let verified = 0;
  try {
    // Copy sequentially: each request blocks a C++ node thread that is shared with Raft.
    for (const key of keys) {
      const value = await fromSource(key);
      if (value === undefined) report(terminal, key, "not found in the C++ cluster");
      else {
        await explain("write", key, "the new cluster", target.put(key, value));
        copied.push(key);
      }
    }
    // A second pass also detects writers that are still running, and a change of the C++ leader.
    for (const key of copied) {
      const stored = await fromTarget(key);
      if (isSame(await fromSource(key), stored)) verified++;
      else report(terminal, key, "changed during the copy; stop all writers and copy again");
    }
  } finally {
    await source.close();
  }
  await terminal.writeOut(`Copied and verified ${verified} of ${keys.length} keys.\n`);
  if (verified === keys.length) return exitCodes.done;
  throw new Error(
    "copy is incomplete: keep the C++ nodes running, and check the keys listed above",
  );
}

async function check(
  clerk: Clerk,
  directory: string,
  { repair = false }: Values<typeof flags>,
  terminal: Terminal,
): Promise<number> {
  const { keys, machine } = await readLog(await findNodeDirectory(nodeFs, directory));
  await requireCppLeader(clerk);
  const differing: { key: Uint8Array; served: Uint8Array }[] = [];
  for (const key of keys) {
    const served = await explain("read", key, "the C++ cluster", clerk.withCodec(bytes).get(key));
    const stored = machine.get(key);
    if (isSame(served, stored)) continue;
    if (served === undefined) {
      report(terminal, key, "note: the C++ leader lost this write; the new nodes keep it");
      continue;
    }
    differing.push({ key, served });
    const values = `the C++ leader serves ${quote(served)}, the new node has ${quote(stored)}`;
    report(terminal, key, values);
  }
  // Verify that the leader is still a C++ node; otherwise the comparison is invalid.
  await requireCppLeader(clerk);
  if (differing.length === 0) {
    await terminal.writeOut(`Checked ${keys.length} keys: the new node matches the C++ leader.\n`);
    return exitCodes.done;
  }
  const count = `${differing.length} of ${keys.length} keys`;
  if (!repair) {
    const advice =
      "stop all writers, and run this command with --repair to keep the C++ leader's values";
    throw new Error(`${count} differ. Do not stop the C++ leader yet: ${advice}`);
  }
  for (const { key, served } of differing)
    await explain("write", key, "the cluster", clerk.put(key, served));
  await terminal.writeOut(`Repaired ${count}. Run the check again to verify them.\n`);
  return exitCodes.done;
}

/** Replays the log and returns the keys it writes and the resulting state. Read-only, so it takes no lock. */
async function readLog(
  directory: string,
): Promise<{ keys: Uint8Array[]; machine: KvStateMachine }> {
  const inspection = await inspect(nodeFs, directory, { readsSnapshots: true });
  const { start, identity, errors, logs } = inspection;
  if (errors[0] !== undefined) throw errors[0];
  if (start === null || identity === null || logs.some(({ hardState }) => hardState.joining)) {
    const advice = 'wait until it logs "this node can now vote"';
    const otherwise =
      "if the C++ nodes take snapshots, it never will: use npx mprpc-raft migrate copy";
    throw new Error(`the node in ${directory} has not caught up: ${advice}; ${otherwise}`);
  }
  if (start.snapshot !== null)
    throw new Error(`${directory} has a snapshot; the check requires an uncompacted log`);
  const keys = new Map<string, Uint8Array>();
  for (const entry of start.entries) {
    try {
      const { operation, key } = decodeBoostOp(entry.command);
      if (operation === "Put" || operation === "Append") keys.set(toLatin1(key), key);
    } catch {
      // Not a C++ command, or one that all nodes skip.
    }
  }
  const machine = await replayLog(null, start.entries);
  return { keys: [...keys.values()], machine };
}

async function requireCppLeader(clerk: Clerk): Promise<void> {
  const leader = (await clerk.status()).find(({ status }) => status?.role === "leader");
  if (leader === undefined) return;
  const problem = `the leader, node ${leader.id}, is not a C++ node, so there is nothing to compare`;
  throw new Error(`${problem}; run this check before you replace the C++ leader`);
}

/** Adds the key and the cluster name to the error if `request` fails. */
function explain<T>(verb: string, key: Uint8Array, where: string, request: Promise<T>): Promise<T> {
  return request.catch((cause: unknown) => {
    throw new Error(`can't ${verb} key ${quote(key)} in ${where}: ${getErrorMessage(cause)}`, {
      cause,
    });
  });
}

function report(terminal: Terminal, key: Uint8Array, text: string): void {
  printError(terminal, `key ${quote(key)}: ${text}`);
}

function quote(value: Uint8Array | undefined): string {
  return value === undefined ? "no value" : quoteKey(value);
}

function isSame(one: Uint8Array | undefined, other: Uint8Array | undefined): boolean {
  return one === undefined || other === undefined ? one === other : equalBytes(one, other);
}
