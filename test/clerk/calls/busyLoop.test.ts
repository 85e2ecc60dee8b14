/** A timeout says so if the caller's own event loop left no time for the call. */

import { expect, test } from "vitest";
import type { Clerk } from "../../../clerk/index.js";
import { RpcStatus } from "../../../rpc/status.js";
import { rawServer } from "../../rpc/support.js";
import { execute } from "../../support/subprocess.js";
import { getFailure, openedHarness, whileTimePasses } from "../harness.js";

const hint = /; this process's event loop was busy or blocked during the call$/;
const options = { timeoutMs: 500 };

/** Returns the error of a call to a silent node. @param utilization of the event loop during the call, from 0 to 1. */
async function fail(utilization: number, call: (clerk: Clerk) => Promise<unknown>, isDown = false) {
  const { clerk, clock, nodes } = await openedHarness(1);
  Object.assign(clock, { busyMs: () => 60_000 + utilization * clock.now() });
  if (isDown) nodes[0]!.onRequest = (it) => it.fail(RpcStatus.UNAVAILABLE, "ECONNREFUSED", false);
  return whileTimePasses(clock, () => getFailure(call(clerk)));
}

test.each<[string, (clerk: Clerk) => Promise<unknown>]>([
  ["get", (clerk) => clerk.get("a", options)],
  ["put", (clerk) => clerk.put("a", "", options)],
  ["update", (clerk) => clerk.update("a", () => "", options)],
  ["list", (clerk) => clerk.list(undefined, options).toArray()],
  ["lock", (clerk) => clerk.lock("a", options)],
])("a timeout of %s ends with the hint only if the event loop is saturated", async (_, call) => {
  const [busy, calm] = [await fail(1, call), await fail(0.5, call)];
  expect(busy.message).toMatch(hint);
  expect(calm.message).not.toContain("event loop");
  const { mayHaveHappened } = calm;
  expect(busy).toMatchObject({ code: "TIMEOUT", cause: undefined, mayHaveHappened });
});

test("an unreachable cluster gets no hint", async () => {
  const { code, message } = await fail(1, (clerk) => clerk.get("a", options), true);
  expect(code).toBe("UNREACHABLE");
  expect(message).not.toMatch(hint);
});

test("a timeout so short that the call's own work can fill it gets no hint", async () => {
  const { code, message } = await fail(1, (clerk) => clerk.get("a", { timeoutMs: 5 }));
  expect(code).toBe("TIMEOUT");
  expect(message).not.toMatch(hint);
});

test("a CommonJS program that blocks before its event loop has started gets the hint", async () => {
  const { port } = await rawServer(() => {});
  const program = `const { Clerk } = require("mprpc-raft/clerk");
    const clerk = new Clerk("127.0.0.1:${port}");
    clerk.get("a", { timeoutMs: 200 }).catch(({ message }) => process.stdout.write(message)).then(() => clerk.close());
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 300);`;
  expect((await execute(process.execPath, ["--eval", program])).stdout).toMatch(hint);
});
