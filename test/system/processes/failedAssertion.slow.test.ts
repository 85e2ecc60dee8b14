import { expect, test } from "vitest";
import type { Clerk } from "../../../clerk/index.js";
import { eventually } from "../../support/eventually.js";
import { createProcesses } from "../../support/fixtures.js";
import { createPatchFlags } from "../../support/processCluster.js";

type Request = (clerk: Clerk, signal: AbortSignal, revision: number) => Promise<unknown>;

/** Requests, by the method of `SkipList` that serves them. */
const requests: Record<string, Request> = {
  append: (clerk, signal) => clerk.append("k", "w", { signal }),
  at: (clerk, signal) => clerk.get("k", { signal }),
  changes: (clerk, signal, fromRevision) =>
    clerk.watch("k", { signal, fromRevision })[Symbol.asyncIterator]().next(),
};

test.each(Object.entries(requests))(
  "an assertion in %s ends the server with code 70, its stack and the advice",
  async (method, request) => {
    const cluster = await createProcesses(1);
    cluster.nodeFlags = createPatchFlags(`
      const original = SkipList.prototype.${method};
      SkipList.prototype.${method} = function plantedBug(...args) {
        this.invariants.check(this.size === 0, "planted");
        return original.apply(this, args);
      };`);
    cluster.start(0);
    const { revision } = await cluster.client.put("k", "v");
    const caller = new AbortController();
    request(cluster.client, caller.signal, revision).catch(() => {});
    await eventually("the exit", async () => cluster.exits.length > 0);
    caller.abort();
    const [node] = cluster.exits;
    expect(await node!.exited).toEqual({ code: 70, signal: null });
    expect(node!.errors).toMatch(
      /stopped: InvariantError: .*planted.*Restart the node.*plantedBug/s,
    );
    expect(node!.errors.split("stopped:")).toHaveLength(2);
  },
);

test("another exception during that exit is printed, and keeps the exit code", async () => {
  const cluster = await createProcesses(1);
  cluster.nodeFlags = createPatchFlags(`
    SkipList.prototype.append = function plantedBug() {
      queueMicrotask(() => { throw new Error("a second bug"); });
      this.invariants.check(false, "planted");
    };`);
  cluster.start(0);
  await cluster.client.put("k", "v");
  const caller = new AbortController();
  cluster.client.append("k", "w", { signal: caller.signal }).catch(() => {});
  await eventually("the exit", async () => cluster.exits.length > 0);
  caller.abort();
  const [node] = cluster.exits;
  expect(await node!.exited).toEqual({ code: 70, signal: null });
  expect(node!.errors).toContain("a second bug");
});
