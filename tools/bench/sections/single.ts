/** Compares one embedded node without peers with `node:sqlite` and Deno KV. */

import { execFile } from "node:child_process";
import { mkdtemp } from "node:fs/promises";
import { tmpdir } from "node:os";
import path from "node:path";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { embeddedStores } from "../support/embeddedStores.js";
import { measureRounds, median, type Plan, type Row, type Sample } from "../support/results.js";

const program = fileURLToPath(new URL("singleProcess.js", import.meta.url));
const scriptRuns = 5;

async function runProgram(...args: string[]): Promise<string> {
  // Node.js would parse these certificates before it runs any program.
  const { NODE_EXTRA_CA_CERTS: _, ...env } = process.env;
  return (await promisify(execFile)(process.execPath, [program, ...args], { env })).stdout;
}

async function measureStore(name: string, scale: number): Promise<Sample> {
  const dir = await mkdtemp(path.join(tmpdir(), "single-"));
  // The first run creates the store, and is not timed.
  await runProgram(name, dir);
  const times: number[] = [];
  while (times.length < scriptRuns * scale) {
    const startedAt = performance.now();
    await runProgram(name, dir);
    times.push(performance.now() - startedAt);
  }
  const figures = JSON.parse(await runProgram(name, dir, String(scale))) as Sample;
  return { scriptMs: median(times), ...figures };
}

export async function measure({ rounds, scale }: Plan): Promise<Row[]> {
  for (const { name, missing } of embeddedStores)
    if (missing !== undefined) console.error(`  Skipping ${name}, which needs ${missing}.`);
  const stores = embeddedStores.filter(({ missing }) => missing === undefined);
  return [
    await measureRounds("One process", stores, rounds, ({ name }) => measureStore(name, scale)),
  ];
}
