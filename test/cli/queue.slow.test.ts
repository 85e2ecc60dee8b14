import { afterAll, afterEach, beforeAll, expect, test, vi } from "vitest";
import { ClerkError, type Clerk } from "../../clerk/index.js";
import { RaftServerRpcUtil } from "../../clerk/raftServerRpcUtil.js";
import { Queue, UnrecoverableError } from "../../clerk/recipes/index.js";
import { command } from "../../cli/queue.js";
import { eventually } from "../support/eventually.js";
import { InProcessCluster } from "../support/inProcessCluster.js";
import { runInTerminal } from "../support/terminal.js";

let cluster: InProcessCluster;
let clerk: Clerk;

beforeAll(async () => {
  cluster = await InProcessCluster.start(1);
  clerk = cluster.clerk();
});
afterEach(() => void vi.restoreAllMocks());
afterAll(() => cluster.close());

function run(...args: string[]) {
  return runInTerminal(command, args, { env: { KV_NODES: cluster.nodesFile } });
}

function fail(): never {
  throw new UnrecoverableError("no such order");
}

/** The IDs of the dead letters are "0", "1", and so on. */
async function createDeadLetters(name: string, count: number): Promise<Queue> {
  const queue = new Queue(clerk, name);
  await Promise.all(Array.from({ length: count }, (_, at) => queue.enqueue(at, { id: `${at}` })));
  const worker = queue.work(fail, { concurrency: 64, onError() {} });
  await eventually("the dead letters", async () => (await queue.counts()).dead === count);
  await worker.stop();
  return queue;
}

test.each([
  ["retry", "retried: 600\n", 600],
  ["discard", "discarded: 600\n", 0],
])("%s --all sends few requests", async (action, out, waiting) => {
  const queue = await createDeadLetters(action, 600);
  const writes = vi.spyOn(RaftServerRpcUtil.prototype, "write");
  const batches = vi.spyOn(RaftServerRpcUtil.prototype, "writeBatch");
  expect(await run(action, action, "--all")).toMatchObject({ code: 0, out });
  expect(batches).toHaveBeenCalled();
  expect(writes.mock.calls.length + batches.mock.calls.length).toBeLessThan(100);
  expect(await queue.counts()).toMatchObject({ dead: 0, waiting });
});

test.each([
  ["STORE_FULL", false, 1],
  ["TIMEOUT", true, 3],
] as const)("a retry that fails with %s stops no other", async (name, mayHaveHappened, code) => {
  const queue = await createDeadLetters(name, 300);
  const { retry } = Queue.prototype as { retry: Queue["retry"] };
  vi.spyOn(Queue.prototype, "retry").mockImplementation(function (this: Queue, id) {
    if (id !== "7") return retry.call(this, id);
    return Promise.reject(new ClerkError(name, "injected", { mayHaveHappened }));
  });
  const result = await run("retry", name, "--all");
  expect(result).toMatchObject({ code, out: "retried: 299\n" });
  expect(result.err).toMatch(/failed to retry 7;.*injected/s);
  expect(await queue.counts()).toMatchObject({ dead: 1, waiting: 299 });
  expect(await run("retry", name, "7")).toMatchObject({ code, out: "" });
});

test("dead lists more letters than a call can have arguments", async () => {
  vi.spyOn(Queue.prototype, "deadLetters").mockImplementation(async function* () {
    for (let at = 0; at < 130_000; at++) yield { id: `${at}`, message: at, attempts: 1 };
  });
  const { code, out } = await run("dead", "many");
  expect([code, out.trimEnd().split("\n").length]).toEqual([0, 130_001]);
});
