#!/usr/bin/env node
/** The Clerk test program, the counterpart of the original's `callerMain`. */
import {
  checkOperands,
  printError,
  exitCodes,
  parseInteger,
  runProcess,
  UsageError,
  type Command,
} from "../cli/commandLine.js";
import { Clerk } from "./clerk.js";

const help = `Usage: node dist/clerk/main.js -f FILE [options]

Tests a cluster: puts a value, gets it back and compares the two, in a loop.
It works with nodes of this project and of the C++ original.

  -f, --file FILE    the config file, or HOST:PORT of a node (default: KV_NODES)
  -n, --count N      number of put/get pairs (default 500)
  --key KEY          the key to overwrite (default x); no other client may
                     write it during the test
  --certs DIR        the client's TLS certificates (default: KV_CERTS)
  --timeout MS       deadline of each call (default 30000)
  -h, --help

Exit codes: 0 every value matched; 1 a mismatch, or a call failed; 2 usage error.
`;

const flags = {
  file: { type: "string", short: "f" },
  count: { type: "string", short: "n", default: "500" },
  key: { type: "string", default: "x" },
  certs: { type: "string" },
  timeout: { type: "string", default: "30000" },
} as const;

const command: Command<typeof flags> = {
  help,
  flags,
  async run(values, operands, terminal) {
    checkOperands("the Clerk test program", [], operands);
    const { key } = values;
    const nodes = values.file || terminal.env["KV_NODES"];
    if (!nodes) throw new UsageError("missing required option -f FILE (config file)");
    const count = parseInteger("-n", values.count, 1, 1_000_000_000);
    const clerk = new Clerk(nodes, {
      timeoutMs: parseInteger("--timeout", values.timeout, 1, 1_000_000_000),
      tls: values.certs || terminal.env["KV_CERTS"] || undefined,
    });
    try {
      const startedAt = performance.now();
      for (let remaining = count - 1; remaining >= 0; remaining--) {
        const expected = String(remaining);
        await clerk.put(key, expected);
        const actual = await clerk.getString(key);
        if (actual !== expected) {
          const got = actual === undefined ? "no value" : JSON.stringify(actual);
          printError(terminal, `mismatch: put ${key}="${expected}", but get returned ${got}`);
          return exitCodes.failed;
        }
        await terminal.writeOut(`put ${key}=${expected}, get returned ${actual}\n`);
      }
      const elapsedMs = Math.round(performance.now() - startedAt);
      await terminal.writeOut(`OK: ${count} of ${count} values matched in ${elapsedMs} ms\n`);
      return exitCodes.done;
    } finally {
      await clerk.close();
    }
  },
};

void runProcess(command, process.argv.slice(2));
