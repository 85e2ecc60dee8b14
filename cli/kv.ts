/** `mprpc kv`: everything that the Clerk can do. */
import type { ClerkSettings } from "../clerk/index.js";
import { UsageError, type Command } from "../lib/commandLine.js";
import { add, append, count, del, get, list, put, txn, watch } from "./kv/data.js";
import type { KvSubcommand } from "./kv/given.js";
import { campaign, holdLease, holdLock } from "./kv/hold.js";
import { bytesOf } from "./kv/notation.js";
import { clusterFlags, clusterHelp, exitCodeOf, withClerk } from "./openClerk.js";
import { findSubcommand } from "./subcommands.js";

const help = `Usage: mprpc kv COMMAND [options]

  put KEY VALUE      set KEY to VALUE
  append KEY VALUE   add VALUE to the end of the value of KEY
  add KEY NUMBER     add to the number in KEY, and print the sum
  get KEY            print the value; on a terminal a newline follows
  list [PREFIX]      print the keys that begin with PREFIX, or all
  count [PREFIX]     print how many they are
  del KEY            delete KEY, and print how many keys were deleted
  watch KEY          print what changes from now on, until Ctrl-C
  txn [FILE]         carry out the transaction in FILE, or on standard input
  lock NAME [-- COMMAND ...]
                     wait for a lock, and run COMMAND while it is held
  elect NAME VALUE [-- COMMAND ...]
                     wait until VALUE is elected, and run COMMAND while it leads
  lease [-- COMMAND ...]
                     keep a lease alive while COMMAND runs

VALUE "-" is read from standard input. Write "--" before a KEY or VALUE that
begins with "-" and is no number: mprpc kv put x -- -y

  --namespace PREFIX work in the application's clerk.namespace(PREFIX): PREFIX
                     is prepended to keys, and removed from the output
  --prefix           get, del, watch: all keys that begin with KEY
  --keys             list: leave out the values
  --ttl MS           put: delete the key after MS milliseconds
                     lock, elect, lease: how long it lasts when this machine
                     dies (10000)
  --lease ID         put: delete the key when this lease ends
  --from REVISION    watch: begin with the changes of this revision
  --initial          watch: print first what is there
  --max-age MS       get, list, count: any node may answer, and the answer may
                     be so old; with --json, "ageMs" says how old it is
  --permits N        lock: so many may hold it at the same time (1)
  --try              lock: fail instead of waiting
  --json             print one JSON object on each line

${clusterHelp}
  --timeout MS       give up after MS milliseconds (30000)
  --hex              keys and values are hexadecimal, here and in the output
  --escaped          \\xNN in keys and values, and in the output, is one byte, as
                     in the output of mprpc data dump; a backslash is \\x5c
  -h, --help

A transaction carries out "do" if every condition in "if" holds, otherwise
"else". Each list may be left out:

  { "if":   [["user:1", "revision", "=", 12], ["user:2", "version", "=", 0]],
    "do":   [["put", "user:2", "Ada", { "ttlMs": 60000 }], ["delete", "user:1"],
             ["add", "users", 1], ["append", "log", "Ada "]],
    "else": [["read", { "prefix": "user:" }, { "limit": 10 }]] }

Conditions compare value, revision, createRevision, version or lease with =, !=,
< or >. The numbers of a missing key are 0.

A lock or an election belongs to a namespace: clerk.namespace("app/").lock("x")
is "lock x --namespace app/". A NAME with "/" or ":" is ambiguous without
--namespace; clerk.lock("app/x") is "lock app/x --namespace ''".

COMMAND finds KV_LOCK and KV_TOKEN in its environment: a transaction with the
condition [KV_LOCK, "createRevision", "=", KV_TOKEN], in the same namespace,
happens only while the lock is held. A lease is in KV_LEASE. When the lock is
lost, COMMAND gets SIGTERM. Without COMMAND, these values are printed, and
Ctrl-C gives the lock back.

Exit codes: 0 done; 1 failed, and a write did not happen, or there is no such
key, or a condition does not hold; 2 wrong usage; 3 a write failed and may have
happened; 75 a lock was lost; otherwise that of COMMAND.
`;

const flags = {
  ...clusterFlags,
  hex: { type: "boolean" },
  escaped: { type: "boolean" },
  json: { type: "boolean" },
  namespace: { type: "string" },
  prefix: { type: "boolean" },
  keys: { type: "boolean" },
  ttl: { type: "string" },
  lease: { type: "string" },
  from: { type: "string" },
  initial: { type: "boolean" },
  "max-age": { type: "string" },
  permits: { type: "string" },
  try: { type: "boolean" },
} as const;
const commonFlags = ["file", "certs", "login", "timeout", "namespace", "hex", "escaped", "json"];

const subcommands: Readonly<Record<string, KvSubcommand>> = {
  put: { takes: ["KEY", "VALUE"], flags: ["ttl", "lease"], run: put },
  append: { takes: ["KEY", "VALUE"], run: append },
  add: { takes: ["KEY", "NUMBER"], run: add },
  get: { takes: ["KEY"], flags: ["prefix", "max-age"], run: get },
  list: { takes: ["[PREFIX]"], flags: ["prefix", "keys", "max-age"], run: list },
  count: { takes: ["[PREFIX]"], flags: ["prefix", "max-age"], run: count },
  del: { takes: ["KEY"], flags: ["prefix"], run: del },
  watch: { takes: ["KEY"], flags: ["prefix", "from", "initial"], run: watch },
  txn: { takes: ["[FILE]"], run: txn },
  lock: {
    takes: ["NAME", "[COMMAND ...]"],
    flags: ["ttl", "permits", "try"],
    run: holdLock,
  },
  elect: { takes: ["NAME", "VALUE", "[COMMAND ...]"], flags: ["ttl"], run: campaign },
  lease: { takes: ["[COMMAND ...]"], flags: ["ttl"], run: holdLease },
};

export const command = kvCommand({});

/** @param settings for a Clerk that a test provides with its own nodes. */
export function kvCommand(settings: ClerkSettings): Command<typeof flags> {
  return {
    help,
    flags,
    subcommands,
    exitCodeOf,
    run(values, operands, terminal) {
      if (values.hex === true && values.escaped === true)
        throw new UsageError("--hex and --escaped exclude each other");
      const subcommand = findSubcommand("kv", subcommands, operands, values, commonFlags);
      const prefix = bytesOf(values.namespace ?? "", values);
      return withClerk(values, terminal, settings, (clerk) =>
        subcommand.run({
          clerk: clerk.namespace(prefix),
          operands: operands.slice(1),
          values,
          terminal,
        }),
      );
    },
  };
}
