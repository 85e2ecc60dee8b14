/** `mprpc kv`: command-line interface to the Clerk. */
import type { ClerkSettings } from "../clerk/index.js";
import { UsageError, type Command } from "./commandLine.js";
import { add, append, count, del, get, list, put, txn, watch } from "./kv/keyCommands.js";
import { flags, type KvSubcommand } from "./kv/kvContext.js";
import { campaign, holdLease, holdLock } from "./kv/lockCommands.js";
import { parseBytes } from "./kv/notation.js";
import { clusterHelp, getExitCode, withClerk } from "./openClerk.js";
import { findSubcommand } from "./subcommands.js";

const help = `Usage: mprpc kv COMMAND [options]

  put KEY VALUE      set KEY to VALUE
  append KEY VALUE   append VALUE to the value of KEY
  add KEY NUMBER     add NUMBER to the integer in KEY, and print the sum
  get KEY            print the value, followed by a newline on a terminal
  list [PREFIX]      list all keys, or those that start with PREFIX
  count [PREFIX]     count all keys, or those that start with PREFIX
  del KEY            delete KEY, and print the number of deleted keys
  watch KEY          print changes as they happen, until Ctrl-C
  txn [FILE]         execute the transaction in FILE or on standard input
  lock NAME [-- COMMAND ...]
                     acquire a lock, and run COMMAND while holding it
  elect NAME VALUE [-- COMMAND ...]
                     campaign with VALUE, and run COMMAND while elected
  lease [-- COMMAND ...]
                     keep a lease alive while COMMAND runs

A VALUE of "-" is read from standard input. Put "--" before a non-numeric KEY or
VALUE that starts with "-": mprpc kv put x -- -y

  --namespace PREFIX use a namespace, as with clerk.namespace(PREFIX): PREFIX
                     is prepended to keys, and removed from the output
  --prefix           get, del, watch: all keys that start with KEY
  --keys             list: omit the values
  --ttl MS           put: expire the key after MS milliseconds
                     lock, elect, lease: the lease's TTL (default 10000)
  --lease ID         put: attach the key to this lease
  --from REVISION    watch: start at this revision
  --initial          watch: print the current state first
  --max-age MS       get, list, count: allow any node to serve data up to MS
                     milliseconds stale; --json reports the age as "ageMs"
  --permits N        lock: maximum number of concurrent holders (default 1)
  --try              lock: fail instead of waiting
  --json             print one JSON object per line

${clusterHelp}
  --timeout MS       request timeout (default 30000)
  --hex              keys and values are hexadecimal, in both input and output
  --escaped          \\xNN denotes one byte in both input and output, as in
                     mprpc data dump; a backslash is \\x5c
  -h, --help

A transaction executes "do" if every condition in "if" holds, and "else"
otherwise. All three lists are optional:

  { "if":   [["user:1", "revision", "=", 12], ["user:2", "version", "=", 0]],
    "do":   [["put", "user:2", "Ada", { "ttlMs": 60000 }], ["delete", "user:1"],
             ["add", "users", 1], ["append", "log", "Ada "]],
    "else": [["read", { "prefix": "user:" }, { "limit": 10 }]] }

Conditions compare value, revision, createRevision, version or lease with =, !=,
< or >. For a missing key, the numeric fields are 0.

A lock or an election belongs to a namespace: clerk.namespace("app/").lock("x")
is "lock x --namespace app/". A NAME with "/" or ":" is ambiguous without
--namespace; clerk.lock("app/x") is "lock app/x --namespace ''".

COMMAND receives KV_LOCK and KV_TOKEN, or KV_LEASE, in its environment. A
transaction in the same namespace with the condition
[KV_LOCK, "createRevision", "=", KV_TOKEN] succeeds only while the lock is held.
If the lock is lost, COMMAND receives SIGTERM. Without COMMAND, the variables
are printed, and Ctrl-C releases the lock.

Exit codes: 0 success; 1 failed without writing, key not found, or condition not
met; 2 usage error; 3 a write failed but may have been applied; 75 lock lost;
otherwise the exit code of COMMAND.
`;

const commonFlags = [
  "file",
  "certs",
  "secret-file",
  "login",
  "timeout",
  "namespace",
  "hex",
  "escaped",
  "json",
];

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

/** @param settings Clerk overrides, which tests use to inject nodes. */
export function kvCommand(settings: ClerkSettings): Command<typeof flags> {
  return {
    help,
    flags,
    subcommands,
    getExitCode,
    run(values, operands, terminal) {
      if (values.hex === true && values.escaped === true)
        throw new UsageError("--hex and --escaped are mutually exclusive");
      const subcommand = findSubcommand("kv", subcommands, operands, values, commonFlags);
      const prefix = parseBytes(values.namespace ?? "", values);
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
