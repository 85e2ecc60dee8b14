// Uses nodeFs in a worker thread, and prints the outcome as JSON. See diskThread.slow.test.ts.

import { execFileSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { readdirSync, readFileSync } from "node:fs";
import { open } from "node:fs/promises";
import { join } from "node:path";
import { isMainThread, Worker } from "node:worker_threads";
import { DiskThread } from "../../lib/files/diskThread.js";
import { withBlockingCalls } from "../../lib/files/fileCalls.js";
import { nodeFs } from "../../lib/files/nodeFs.js";

const [scenario, directory] = process.argv.slice(2);
const fifo = join(directory, "fifo");

const startWorker = () => new Worker(new URL(import.meta.url), { argv: [scenario, directory] });
const getCodes = (error) => [error.code, error.cause.code];
const count = (what) => readdirSync(`/proc/self/${what}`).length;

async function useFiles() {
  const names = Array.from({ length: 17 }, (_, i) => join(directory, `${i}`));
  const files = await Promise.all(names.map((name) => nodeFs.open(name, "create")));
  const file = files.at(-1);
  const bytes = randomBytes(9_000_000).subarray(3);
  await file.write(bytes, 5);
  const into = Buffer.alloc(bytes.length + 100).subarray(7);
  const isIntact = into.subarray(0, await file.read(into, 5)).equals(bytes);
  await file.close();
  const closed = await file.write(bytes, 0).catch(getCodes);
  const missing = await nodeFs.open(join(directory, "missing"), "read").catch(getCodes);
  console.log(JSON.stringify({ isIntact, missing, closed }));
}

async function keepFileFromStart() {
  const name = join(directory, "file");
  const threads = count("task");
  const file = await withBlockingCalls(async () => {
    const opened = await nodeFs.open(name, "create");
    await opened.write(Buffer.from("a"), 0);
    return opened;
  });
  const threadsDuringStart = count("task") - threads;
  await Promise.all([file.write(Buffer.from("b"), 1), file.close()]);
  const threadsAfterStart = count("task") - threads;
  console.log(
    JSON.stringify({ threadsDuringStart, threadsAfterStart, text: readFileSync(name, "utf8") }),
  );
}

/** The write is larger than the FIFO's buffer, so it lasts until the main thread closes the other end. */
async function writeUnderLock() {
  await nodeFs.lock(directory);
  await nodeFs.open(join(directory, "file"), "create");
  const thread = DiskThread.reserve();
  const fd = await thread.call("open", [fifo, "w"]);
  await thread.call("write", [fd, new Uint8Array(4_000_000)]);
}

async function tryLock() {
  try {
    const unlock = await nodeFs.lock(directory);
    await unlock();
    return "acquired";
  } catch (error) {
    return error.code;
  }
}

async function terminateDuringWrite() {
  execFileSync("mkfifo", [fifo]);
  // The first worker and the first socket allocate resources that the process keeps.
  await once(new Worker("", { eval: true }), "exit");
  await tryLock();
  const [threads, descriptors] = [count("task"), count("fd")];

  const worker = startWorker();
  const reader = await open(fifo, "r");
  await reader.read(Buffer.alloc(1));
  const exited = worker.terminate();
  const duringCall = await tryLock();
  await reader.close();
  await exited;
  const afterCall = await tryLock();
  const leakedThreads = count("task") - threads;
  const leakedDescriptors = count("fd") - descriptors;
  console.log(JSON.stringify({ duringCall, afterCall, leakedThreads, leakedDescriptors }));
}

if (scenario === "terminate") await (isMainThread ? terminateDuringWrite() : writeUnderLock());
else if (isMainThread) startWorker();
else if (scenario === "start") await keepFileFromStart();
else await useFiles();
