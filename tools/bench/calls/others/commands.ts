/** The CLI, beside the shortest script that does the same through a Clerk. Both include the start of their process. */

import { execFile } from "node:child_process";
import { writeFile } from "node:fs/promises";
import path from "node:path";
import { promisify } from "node:util";
import { createOrder, type Batch } from "../group.js";
import { createKeys, createPrefix, forAll, type Call, type Setup } from "./survey.js";

const sizes = { "1,000 keys": 1_000, "10,000 keys": 10_000 };

const listScript = `
  let lines = "";
  for await (const { key, value } of clerk.list({ prefix: argument }))
    lines += JSON.stringify({ key, value }) + "\\n";
  process.stdout.write(lines);`;

const putScript = `
  const entries = require("node:fs").readFileSync(argument, "utf8").split("\\n").map((line) => JSON.parse(line));
  await Promise.all(entries.map(({ key, value }) => clerk.put(key, value)));`;

function toBatches(
  { checkout, dataDir }: Setup,
  command: readonly string[],
  script: string,
  argument: string,
  keyCount: number,
): { ours: Batch; theirs: Batch } {
  const run = async (args: string[]): Promise<number> => {
    await promisify(execFile)(process.execPath, args, { cwd: checkout, maxBuffer: Infinity });
    return keyCount;
  };
  const program = `
    const [dataDir, argument] = process.argv.slice(1);
    require("mprpc-raft").startNode({ dataDir }).then(async (node) => {
      const { clerk } = node;
      ${script}
      await node.close();
    });`;
  return {
    ours: () => run(["dist/cli/main.js", "kv", "-f", dataDir, ...command, argument]),
    theirs: () => run(["-e", program, dataDir, argument]),
  };
}

export const commandCalls: Call[] = [
  {
    name: "kv export, per key",
    reference: "a script with list",
    sizes,
    startsProcess: true,
    async prepare(setup, size) {
      const [prefix, value] = [createPrefix(), JSON.stringify(createOrder(1))];
      await forAll(createKeys(size, prefix), (key) => setup.clerk.put(key, value))();
      return toBatches(setup, ["export"], listScript, prefix, size);
    },
  },
  {
    name: "kv import, per key",
    reference: "a script with put",
    sizes,
    startsProcess: true,
    async prepare(setup, size) {
      const [file, value] = [path.join(setup.dir, "keys.jsonl"), JSON.stringify(createOrder(1))];
      const lines = createKeys(size).map((key) => JSON.stringify({ key, value }));
      await writeFile(file, lines.join("\n"));
      return toBatches(setup, ["import", "--overwrite"], putScript, file, size);
    },
  },
];
