/** Jobs that harm their process. The node must not share their thread, so these tests use `startNode`. */

import { expect, test } from "vitest";
import { runProgram } from "../../embed/instances.js";
import { tempDir } from "../../support/tempDir.js";

function run(dataDir: string, body: string) {
  return runProgram(`import { Queue } from "mprpc-raft";
    const node = await startNode(${JSON.stringify({ dataDir })});
    const queue = new Queue(node.clerk, "jobs");
    ${body}`).result();
}

test("handlers that block one after another keep the worker's lease", async () => {
  const body = `for (let n = 0; n < 8; n++) await queue.enqueue(n);
    const block = ({ message, attempt }) => {
      console.log(attempt);
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 3_000);
      if (message === 7) worker.stop();
    };
    const worker = queue.work(block, { concurrency: 8 });`;
  expect(await run(tempDir(), body)).toEqual({ code: 0, out: "1\n".repeat(8), err: "" });
});

test.each([
  ["an exception", "() => { throw new Error(); }"],
  ["a rejection", "() => Promise.reject(new Error())"],
])("a job that closes its process with %s becomes a dead letter", async (_, bug) => {
  const dataDir = tempDir();
  await run(dataDir, `for (const name of ["poison", "good"]) await queue.enqueue(name);`);
  const body = `for (const event of ["uncaughtException", "unhandledRejection"])
      process.on(event, () => node.close().then(() => process.exit(1)));
    process.prependListener("unhandledRejection", (error) => { throw error; });
    const worker = queue.work(
      ({ message }) => message === "good" ? void worker.stop() : new Promise(() => setTimeout(${bug})),
    );`;
  for (const code of [1, 1, 0]) expect(await run(dataDir, body)).toMatchObject({ code });
  const { out } = await run(dataDir, "console.log(JSON.stringify(await queue.counts()))");
  expect(JSON.parse(out)).toMatchObject({ waiting: 0, dead: 1 });
});

test("workers share one listener, and remove it when they stop", async () => {
  const body = `const count = () => console.log(process.listenerCount("uncaughtExceptionMonitor"));
    const workers = Array.from({ length: 12 }, () => queue.work(() => {}));
    await workers.pop().stop();
    count();
    await node.close();
    count();`;
  expect(await run(tempDir(), body)).toEqual({ code: 0, out: "1\n0\n", err: "" });
});
