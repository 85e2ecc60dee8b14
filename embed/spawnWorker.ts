import type { MessagePort, Worker } from "node:worker_threads";
import { chunks } from "./gen/workerScript.cjs";
import { startThread } from "../lib/startThread.js";

/** A CommonJS loader that decompresses each chunk when it is first required. The file names are for stack traces. */
const loader = `
  const { chunks } = require("node:worker_threads").workerData;
  const modules = {};
  function load(name) {
    if (!(name in chunks)) return require(name);
    if (name in modules) return modules[name].exports;
    const code = require("node:zlib").gunzipSync(Buffer.from(chunks[name], "base64")).toString();
    const filename = "mprpc-raft-worker" + name.slice(1);
    const loaded = {};
    require("node:vm").compileFunction(code, ["require", "module"], { filename })(load, loaded);
    return (modules[name] = loaded).exports;
  }
  load("./main.js");
`;

/**
 * Half of the default of Node.js 20. The data is outside the heap, which is therefore small, and V8 starts a major
 * collection after as little as 8 MB of new buffers. More frequent minor collections free most buffers before that.
 * A server sets a V8 flag instead, which would also affect the application.
 */
const maxYoungGenerationSizeMb = 24;

/**
 * Starts a thread that runs worker/main.ts. The build turns that module and its dependencies into strings, because
 * bundlers have no common way to carry a second script. `node tools/build.mjs worker` updates it, also for the tests.
 */
export function spawnWorker(data: object, transferList: MessagePort[]): Worker {
  // The application's flags, loaders and preloaded modules are not meant for this thread.
  const { NODE_OPTIONS: _, ...env } = process.env;
  return startThread(loader, {
    name: "mprpc-raft",
    workerData: { ...data, chunks },
    transferList,
    execArgv: ["--no-warnings"],
    env,
    resourceLimits: { maxYoungGenerationSizeMb },
  });
}
