/** Calls through the Clerk, the adapters, the CLI and generated streams. Costs are the CPU time of all processes involved. */

import { mkdtemp, rm } from "node:fs/promises";
import { createRequire } from "node:module";
import { tmpdir } from "node:os";
import path from "node:path";
import type * as EmbedModule from "mprpc-raft";
import { createClient } from "redis";
import { readChildrenCpuMs, readThreadsCpuMs, stopProcess } from "../support/processes.js";
import { startRedis } from "../support/redis.js";
import { measureCpuUs, type Batch, type Group } from "./group.js";
import { commandCalls } from "./others/commands.js";
import { storeCalls } from "./others/store.js";
import { streamCalls } from "./others/streams.js";
import type { Setup } from "./others/survey.js";

/** A node's first calls of each kind mostly measure V8's compiler. */
const warmUpMs = 400;

async function measureWarm(
  batches: readonly Batch[],
  scale: number,
  readCpuMs: () => number,
): Promise<number[]> {
  const endsAt = performance.now() + warmUpMs * scale;
  while (performance.now() < endsAt) for (const batch of batches) await batch();
  return measureCpuUs(batches, scale, readCpuMs);
}

async function measureOnce(batch: Batch, readCpuMs: () => number): Promise<number> {
  const startMs = readCpuMs();
  const calls = await batch();
  return ((readCpuMs() - startMs) * 1_000) / calls;
}

export const measure: Group = async function* ({ checkout, scale, isSelected }) {
  const require = createRequire(path.join(checkout, "package.json"));
  const dir = await mkdtemp(path.join(tmpdir(), "calls-"));
  const dataDir = path.join(dir, "data");
  const server = await startRedis();
  const killServer = (): boolean => server.child.kill("SIGKILL");
  process.once("exit", killServer);
  const redis = await createClient({ url: `redis://127.0.0.1:${server.port}` }).connect();
  const node = await (require("mprpc-raft") as typeof EmbedModule).startNode({ dataDir });
  const setup = { checkout, require, dir, dataDir, clerk: node.clerk, redis } as Setup;
  const readCpuMs = (): number => readThreadsCpuMs([process.pid, server.pid]) + readChildrenCpuMs();
  try {
    for (const call of [...storeCalls, ...streamCalls, ...commandCalls])
      for (const [label, size] of Object.entries(call.sizes)) {
        const name = `${call.name}, ${label}`;
        if (!isSelected(name)) continue;
        const { ours, theirs, close } = await call.prepare(setup, size);
        const [cost, referenceCost] = call.startsProcess
          ? [await measureOnce(ours, readCpuMs), await measureOnce(theirs, readCpuMs)]
          : await measureWarm([ours, theirs], scale, readCpuMs);
        await close?.();
        const reference = { name: call.reference, cost: referenceCost! };
        yield { name, unit: "CPU µs", cost: cost!, reference };
      }
  } finally {
    redis.destroy();
    await Promise.all([node.close(), stopProcess(server.child)]);
    await rm(dir, { recursive: true, force: true });
  }
};
