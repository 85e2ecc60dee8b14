/** Decodes a list whose items each have an unknown field, with the code that each checkout generates. */

import { execFile } from "node:child_process";
import { mkdir, mkdtemp, rm, symlink, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import path from "node:path";
import { promisify } from "node:util";
import { ByteWriter } from "../../../rpc/byteWriter.js";
import type { Sample } from "../support/results.js";
import { compareRates } from "./rates.js";

const itemCount = 1_000;
const durationMs = 1_000;
const schema = `syntax = "proto3";
message Item { uint32 id = 1; string name = 2; }
message List { repeated Item items = 1; }
`;

interface ListClass {
  decode(bytes: Uint8Array): unknown;
}

async function generate(checkout: string): Promise<ListClass> {
  const dir = await mkdtemp(path.join(tmpdir(), "compare-"));
  try {
    await mkdir(path.join(dir, "node_modules"));
    await symlink(path.resolve(checkout), path.join(dir, "node_modules/mprpc-raft"));
    await writeFile(path.join(dir, "package.json"), '{ "type": "module" }');
    await writeFile(path.join(dir, "list.proto"), schema);
    const args = [path.resolve(checkout, "dist/cli/main.js"), "gen", "--out", "gen", "list.proto"];
    await promisify(execFile)(process.execPath, args, { cwd: dir });
    return ((await import(path.join(dir, "gen/messages.js"))) as { List: ListClass }).List;
  } finally {
    await rm(dir, { recursive: true, force: true });
  }
}

function encodeList(hasUnknown: boolean): Buffer {
  const writer = new ByteWriter();
  for (let id = 1; id <= itemCount; id++) {
    writer.tag(1, 2).fork().tag(1, 0).uint32(id).tag(2, 2).string(`item ${id}`);
    if (hasUnknown) writer.tag(3, 0).uint32(id);
    writer.ldelim();
  }
  return writer.finish();
}

export async function compareDecoding(
  checkouts: readonly string[],
  scale: number,
): Promise<Sample[]> {
  const types = await Promise.all(checkouts.map(generate));
  const measureNs = async (bytes: Buffer): Promise<number[]> => {
    const calls = types.map((type) => () => type.decode(bytes));
    const rates = await compareRates(calls, 1, durationMs * scale);
    return rates.map((perSecond) => 1e9 / perSecond / itemCount);
  };
  const [known, unknown] = [await measureNs(encodeList(false)), await measureNs(encodeList(true))];
  return checkouts.map((_, at) => ({
    "ns per item": known[at]!,
    "ns per item with an unknown field": unknown[at]!,
  }));
}
