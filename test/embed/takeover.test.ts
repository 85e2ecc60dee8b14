import { once } from "node:events";
import { PassThrough } from "node:stream";
import { expect, onTestFinished, test, vi } from "vitest";
import { LocalNode_Stub } from "../../proto/index.js";
import { eventually } from "../support/eventually.js";
import { tempDir } from "../support/tempDir.js";
import { start, startProcess } from "./instances.js";

test("an attached process takes over the store when its owner is killed", async () => {
  const dataDir = tempDir();
  const owner = await startProcess({ dataDir });
  const node = await start({ dataDir });
  expect(await node.clerk.add("count", 1)).toBe(1);
  expect(node.role).toBe("attached");

  const takeover = once(node, "role");
  owner.child.kill("SIGKILL");
  expect(await takeover).toEqual(["owner"]);
  expect(await node.clerk.add("count", 1)).toBe(2);
});

test("a process is the owner by the time that its own node answers a call", async () => {
  const dataDir = tempDir();
  const owner = await startProcess({ dataDir });
  const node = await start({ dataDir });
  // The node's state arrives on another connection than the Clerk's replies, so it can be late.
  const silence = new PassThrough();
  const watch = vi.spyOn(LocalNode_Stub.prototype, "Watch").mockReturnValue(silence as never);
  onTestFinished(() => {
    watch.mockRestore();
    silence.end();
  });

  owner.child.kill("SIGKILL");
  await once(owner.child, "exit");
  expect(await node.clerk.add("count", 1)).toBe(1);
  expect(node.role).toBe("owner");
  await eventually("the request for the state", async () => watch.mock.calls.length > 0);
});
