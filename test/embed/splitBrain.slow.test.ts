import { once } from "node:events";
import { cp, rename, rm } from "node:fs/promises";
import { expect, test } from "vitest";
import { diagnose } from "../../cluster/admin/diagnosis/diagnosis.js";
import { SplitBrainError, type StartNodeOptions } from "../../embed/index.js";
import { readOwnerFile } from "../../embed/ownerFile.js";
import { patiently } from "../support/eventually.js";
import { planInstances, start, startProcess, whenReady } from "./instances.js";

async function writeOnce(value: string, ...instances: StartNodeOptions[]): Promise<void> {
  const nodes = await Promise.all(instances.map(start));
  await nodes[0]!.clerk.put("k", value);
  await whenReady(nodes);
  await Promise.all(nodes.map((node) => node.close()));
}

async function planCopies(count: number): ReturnType<typeof planInstances> {
  const all = await planInstances(count);
  const { dataDir } = all[0]!;
  await writeOnce("1", { dataDir });
  for (const other of all.slice(1)) await cp(dataDir, other.dataDir, { recursive: true });
  return all;
}

test("a copy of a running node's directory does not start, and the original keeps serving", async () => {
  const [first, second] = await planCopies(2);
  const node = await start(first!);
  await expect(start(second!)).rejects.toThrow(SplitBrainError);
  expect(await node.clerk.get("k")).toBe("1");
});

test("of copies that start together, at most one runs", async () => {
  // A copy that has started may still be stopped by late proof.
  const errors: unknown[] = [];
  const record = (error: unknown): void => void errors.push(error);
  const copies = await planCopies(3);
  await Promise.all(copies.map((it) => start(it).then((node) => node.on("error", record), record)));
  await expect
    .poll(() => errors.filter((error) => error instanceof SplitBrainError).length, patiently)
    .toBeGreaterThan(1);
});

/** Resolves to the error with which the node fails, during or after its start. */
function startUntilFailure(options: StartNodeOptions): Promise<unknown> {
  return start(options).then(
    async (node) => (await once(node, "error"))[0] as unknown,
    (error: unknown) => error,
  );
}

test("a new single node stops when it finds its copy, and only a new start runs it again", async () => {
  const [first, second] = await planCopies(2);
  await startProcess(first!);
  const attached = await start(first!);
  expect(attached.role).toBe("attached");
  const outcome = once(attached, "role").catch((error: unknown) => error);
  // Neither copy has a recorded address yet, and the second lists no peer.
  const copy = await start({ ...second!, peers: [second!.address] });
  const { proof } = readOwnerFile(first!.dataDir);
  expect(await outcome).toBeInstanceOf(SplitBrainError);
  expect(readOwnerFile(first!.dataDir).proof).toBe(proof);
  await copy.close();
  expect(await (await start(first!)).clerk.get("k")).toBe("1");
});

test("an established node that finds its copy tells the application, the doctor and the copy", async () => {
  const [first, second] = await planCopies(2);
  const node = await start(first!);
  await node.ready();
  await node.clerk.members.remove((await node.clerk.members.add("127.0.0.1:1")).id);
  const reported = once(node, "splitBrain");
  expect(await startUntilFailure({ ...second!, peers: [second!.address] })).toBeInstanceOf(
    SplitBrainError,
  );
  expect((await reported)[0]).toBeInstanceOf(SplitBrainError);
  expect(diagnose(await node.status(), Date.now()).findings[0]).toMatchObject({
    id: "split-brain",
    severity: "critical",
  });
  await node.clerk.put("k", "2");
});

test("a member that finds its copy before it has been ready stops", async () => {
  const [a, b, c, d] = await planInstances(4);
  const three = [a!, b!, c!].map((it) => ({ ...it, peers: it.peers.slice(0, 3) }));
  await writeOnce("1", ...three);
  await cp(c!.dataDir, d!.dataDir, { recursive: true });
  const failed = once(await start(d!), "error");
  const original = await start(three[2]!);
  expect((await failed)[0]).toBeInstanceOf(SplitBrainError);
  await whenReady([original, await start(three[0]!)]);
});

test.each([
  ["different terms", 30],
  ["the same terms", 1],
])(
  "a node stops if the leader's history differs from its own, with %s at each index",
  async (_, lostPuts) => {
    const [a, b, c] = await planInstances(3);
    await writeOnce("shared", a!, b!, c!);
    await cp(b!.dataDir, `${b!.dataDir}.old`, { recursive: true });
    const first = await Promise.all([a!, b!].map(start));
    for (let i = 0; i < lostPuts; i++) await first[0]!.clerk.put("k", "lost");
    await Promise.all(first.map((node) => node.close()));
    await rm(b!.dataDir, { recursive: true });
    await rename(`${b!.dataDir}.old`, b!.dataDir);
    for (let i = 0; i < 3; i++) await writeOnce("other", b!, c!);
    await whenReady(await Promise.all([b!, c!].map(start)));
    expect(await startUntilFailure(a!)).toBeInstanceOf(SplitBrainError);
  },
);
