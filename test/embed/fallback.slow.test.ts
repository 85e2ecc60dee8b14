import crypto from "node:crypto";
import { once } from "node:events";
import { cp } from "node:fs/promises";
import { syncBuiltinESMExports } from "node:module";
import tls from "node:tls";
import { expect, onTestFinished, test, vi } from "vitest";
import { getInternals } from "../../clerk/clerk.js";
import { callMethod } from "../../clerk/clusterMembers.js";
import { RemovedError, type EmbeddedNode, type StartNodeOptions } from "../../embed/index.js";
import { AccessMethods } from "../../proto/index.js";
import { eventually } from "../support/eventually.js";
import { execute } from "../support/subprocess.js";
import { planInstances, secret, start, startProcess, whenReady } from "./instances.js";

/** Starts three members. `node` is attached to the first, whose owner is another process. */
async function startCluster(first: Partial<StartNodeOptions> = {}, rest = first) {
  const plans = (await planInstances(3)).map((it, at) => ({ ...it, ...(at === 0 ? first : rest) }));
  const owner = await startProcess(plans[0]!);
  const [node, ...others] = await Promise.all(plans.map(start));
  await whenReady([node!, ...others]);
  const pause = (): void => void owner.child.kill("SIGSTOP");
  const resume = (): void => void owner.child.kill("SIGCONT");
  return { plans, owner, node: node!, others, pause, resume };
}

const isLocal = ({ clerk }: EmbeddedNode): boolean =>
  !getInternals(clerk).calls.router.current.name.includes("in its place");
const block = () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 600);
const run = (...args: string[]) => execute(process.execPath, ["dist/cli/main.js", ...args]);
const briefly = { timeoutMs: 3_000 };

test("writes, reads, a lock and a watch continue through a pause and a crash of the owner", async () => {
  const { node, owner, pause, resume } = await startCluster();
  const { clerk } = node;
  const lock = await clerk.lock("lock", { ttlMs: 60_000 });
  const watch = clerk.watch("count");
  let count = 0;
  const work = async (): Promise<void> => {
    const expected = Array.from({ length: 20 }, () => ++count);
    const sums = Promise.all(expected.map(() => clerk.add("count", 1)));
    expect(await clerk.get("count")).toBe(`${count}`);
    expect(await sums).toEqual(expected);
    for (const sum of expected)
      expect((await watch.next()).value).toMatchObject({ value: `${sum}` });
  };
  await work();

  pause();
  await Promise.all([clerk.put("large", "x".repeat(4e6)), work()]);
  await eventually("the node to report the outage", async () => !node.hasQuorum);
  await expect(clerk.status({ timeoutMs: 100 })).rejects.toThrow(`process ${owner.child.pid}`);
  resume();
  while (!isLocal(node)) await work();

  owner.child.kill("SIGKILL");
  while (node.role !== "owner" || !isLocal(node)) await work();
  expect((await clerk.getEntry("large"))!.version).toBe(1);
  expect((await clerk.transaction().holding(lock).put("k", "v").commit()).ok).toBe(true);
});

test("a Clerk from a hot reload moves although it has never reached its node, during a rotation of the secret", async () => {
  const next = "5b2d8046a9e3c1f7b5d208643f9a1c7e";
  const { plans, node, pause } = await startCluster(
    { secret: [secret, next] },
    { secret: [next, secret] },
  );
  pause();
  expect(await node.clerk.add("count", 1)).toBe(1);
  expect(await (await start({ ...plans[0]!, secret: "ignored" })).clerk.add("count", 1)).toBe(2);
  expect(await node.clerk.add("count", 1)).toBe(3);
});

test("a move does not run scrypt on the application's thread", async () => {
  const scryptSync = vi.spyOn(crypto, "scryptSync");
  syncBuiltinESMExports();
  onTestFinished(() => (scryptSync.mockRestore(), syncBuiltinESMExports()));
  // This process has no cached key for a new secret.
  const { node, pause } = await startCluster({ secret: crypto.randomBytes(32).toString("hex") });
  pause();
  expect(await node.clerk.add("count", 1)).toBe(1);
  expect(isLocal(node)).toBe(false);
  expect(scryptSync).not.toHaveBeenCalled();
});

test("a Clerk is the same user at the leader", async () => {
  const { plans, node, pause } = await startCluster();
  const { calls } = getInternals(node.clerk);
  const login = { user: "guest", password: "a long password" };
  await callMethod(calls, AccessMethods.Change, { set_user: { name: "root", admin: true } });
  await callMethod(calls, AccessMethods.Change, {
    set_user: { name: "guest" },
    add_secret: { ...login, id: Buffer.of(1) },
  });
  const guest = await start({ ...plans[0]!, clerk: { login } });
  pause();
  await node.clerk.put("k", "v");
  await expect(guest.clerk.get("k")).rejects.toMatchObject({ code: "PERMISSION_DENIED" });
});

test("an application that blocks its event loop opens no connection", async () => {
  const { node } = await startCluster();
  await node.clerk.put("k", "v");
  await eventually("the local route", async () => isLocal(node));
  const sockets = vi.spyOn(tls.TLSSocket.prototype, "connect");
  onTestFinished(() => sockets.mockRestore());
  const timer = setInterval(block, 1);
  try {
    for (const key of "abcd") await node.clerk.put(key, "v");
  } finally {
    clearInterval(timer);
  }
  expect(sockets).not.toHaveBeenCalled();
});

test("local reads work again when the quorum is lost after a move", async () => {
  const { node, others, pause, resume } = await startCluster();
  await node.clerk.put("k", "v");
  await eventually("the local route", async () => isLocal(node));
  pause();
  await node.clerk.put("other", "v");
  await Promise.all(others.map((it) => it.close()));
  resume();
  expect(await node.clerk.get("k", { consistency: "local" })).toBe("v");
});

test("a member that is removed after a move closes its Clerk", async () => {
  const { node, others, pause, resume } = await startCluster();
  pause();
  await node.clerk.put("k", "v");
  const failed = once(node, "error");
  await others[0]!.clerk.members.remove(node.id);
  resume();
  expect((await failed)[0]).toBeInstanceOf(RemovedError);
  await expect(node.clerk.get("k")).rejects.toMatchObject({ code: "CLOSED" });
});

test("a Clerk does not move to a cluster that was restored at its peers' addresses", async () => {
  const { plans, node, others, pause } = await startCluster();
  const backup = `${plans[0]!.dataDir}.backup`;
  await run("backup", backup, "-f", plans[0]!.dataDir);
  pause();
  await node.clerk.put("k", "old");
  await Promise.all(others.map((it) => it.close()));
  const address = plans[1]!.address!;
  const dataDir = `${plans[1]!.dataDir}.restored`;
  await run("restore", backup, "--peers", address, "--data-dir", dataDir);
  const restored = await start({ dataDir, address, peers: [address], secret });
  await restored.ready();
  await expect(node.clerk.put("k", "new", briefly)).rejects.toThrow("the put");
  expect(await restored.clerk.get("k")).toBeUndefined();
});

test("the Clerk of a clone does not move to the original cluster", async () => {
  const plans = await planInstances(3);
  const nodes = await Promise.all(plans.map(start));
  await whenReady(nodes);
  await Promise.all(nodes.map((it) => it.close()));
  // The clone starts while the original is down and is then paused, so its node can't detect the split brain.
  const [staging] = await planInstances(1);
  await cp(plans[0]!.dataDir, staging!.dataDir, { recursive: true });
  const owner = await startProcess(staging!);
  const clone = await start(staging!);
  owner.child.kill("SIGSTOP");
  const originals = await Promise.all(plans.map(start));
  await whenReady(originals);
  await expect(clone.clerk.put("k", "staging", briefly)).rejects.toThrow("the put");
  expect(await originals[0]!.clerk.get("k")).toBeUndefined();
  // The cleanup kills the owner first, so the clone may take over, find the original, and fail with SPLIT_BRAIN.
  clone.on("error", () => {});
});
