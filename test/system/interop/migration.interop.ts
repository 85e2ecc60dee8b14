import { readFile, rm, writeFile } from "node:fs/promises";
import path from "node:path";
import { expect, it } from "vitest";
import type { Clerk } from "../../../clerk/index.js";
import { command as migrateCommand } from "../../../cli/migrate.js";
import { nativeVersion } from "../../../raft/core/clusterVersions.js";
import { BackgroundLoad } from "../../support/backgroundLoad.js";
import { eventually } from "../../support/eventually.js";
import { startProcesses } from "../../support/fixtures.js";
import type { ProcessCluster } from "../../support/processCluster.js";
import { runInTerminal } from "../../support/terminal.js";
import { CppClerk, waitForCppLeader, fastStartup, type CppNode } from "./cppProcesses.js";
import { cppStartSettings } from "./mixedCluster.js";

/** Replaces C++ nodes following the steps in docs/guides/migrating-from-cpp.md. */

const boost = "commandCodec=boost";

let cluster: ProcessCluster;
let cppNodes: CppNode[] = [];
let clerk: Clerk;

async function startCppNodes(options = fastStartup): Promise<void> {
  cluster = await startProcesses(["cpp", "cpp", "cpp"], [boost, ...cppStartSettings], {
    cpp: options,
  });
  cppNodes = cluster.ports.map((_, id) => cluster.cppNode(id));
  clerk = cluster.client;
}

const startLoad = (): BackgroundLoad =>
  new BackgroundLoad((i) => clerk.put(`key.${i}`, `value.${i}`));

async function expectAllPuts({ count }: BackgroundLoad): Promise<void> {
  const indexes = Array.from({ length: count }, (_, i) => i);
  const values = await Promise.all(indexes.map((i) => clerk.get(`key.${i}`)));
  expect(values).toEqual(indexes.map((i) => `value.${i}`));
}

/** Starts a JS node as the replacement for a C++ node. */
function startJs(id: number, ...args: string[]): void {
  cluster.kinds[id] = "js";
  cluster.start(id, args);
}

/** Waits until node `id` has applied nearly all committed entries. */
async function caughtUp(id: number): Promise<void> {
  await eventually(`node ${id} to catch up`, async () => {
    const states = (await clerk.status({ timeoutMs: 500 })).map(({ status }) => status);
    const commit = states.find((status) => status?.role === "leader")?.commitIndex;
    return commit !== undefined && (states[id]?.lastApplied ?? 0) >= commit - 50;
  });
}

async function replace(cppNode: CppNode, load: BackgroundLoad): Promise<void> {
  expect(cppNode.end).toBeNull();
  await replaceWhilePaused(cppNode);
  await load.more(5);
}

/** Temporarily rolls node 0 back to the C++ implementation. */
async function backAndForth(load: BackgroundLoad): Promise<void> {
  await cluster.stop(0, "SIGTERM");
  cluster.kinds[0] = "cpp";
  const cppNode = cluster.start(0) as CppNode;
  cppNodes.push(cppNode);
  const { count } = load;
  await eventually("the C++ node to replicate the entire log", async () => {
    if (cppNode.role === "starting") return false;
    return (await cppNode.pairs()).size >= count;
  });
  await load.more(5);
  expect(cppNode.end).toBeNull();
  await cppNode.kill();
  // The old data directory lacks the entries that the C++ node acknowledged.
  startJs(0, "--rebuild");
  await cluster.logs(0, "node can now vote");
  await load.more(5);
}

/**
 * The C++ leader exits while a JS node is joining. One remaining node has the entire log but cannot win an election,
 * because the joining node cannot vote yet.
 */
it.each(["first", "second"])(
  "restarting with --new-cluster recovers from a leader exit while the %s node is joining",
  async (which) => {
    await startCppNodes();
    const last = await waitForCppLeader(cppNodes);
    const [first, second] = cppNodes.filter((cppNode) => cppNode !== last);
    const load = startLoad();
    await load.more(10);
    if (which === "second") await replace(first!, load);
    await load.stop();
    // Step 1 of the guide. The last puts may so far be only on the two nodes that are about to lose their data.
    await eventually("the remaining node to have all puts", async () => {
      const keys =
        which === "first" ? (await second!.pairs()).size : (await cluster.status(first!.id))?.keys;
      return keys === load.count;
    });
    const { id } = which === "first" ? first! : second!;
    await cppNodes[id]!.kill();
    await last.kill();
    startJs(id);
    await cluster.logs(id, "it will not vote until");

    await cluster.stop(id, "SIGTERM");
    await rm(cluster.nodeDir(id), { recursive: true });
    startJs(id, "--new-cluster");
    await expectAllPuts(load);
    startJs(last.id);
    await cluster.logs(last.id, "node can now vote");
    await clerk.put("after", "all");
    expect(cppNodes.filter(({ end }) => end?.rule)).toEqual([]);
  },
);

it("migrates node by node under load without losing an acknowledged put", async () => {
  await startCppNodes();
  const last = await waitForCppLeader(cppNodes);
  const load = startLoad();
  await load.more(10);
  for (const cppNode of cppNodes) if (cppNode !== last) await replace(cppNode, load);
  await replace(last, load);
  await backAndForth(load);

  const list = await readFile(cluster.nodesFile, "utf8");
  await writeFile(cluster.nodesFile, list.replace(`${boost}\n`, ""));
  for (const id of cluster.nodes.keys()) {
    await cluster.stop(id, "SIGTERM");
    startJs(id);
    await caughtUp(id);
    await load.more(5);
  }
  await load.stop();
  await expectAllPuts(load);
  // The nodes agree on a cluster ID and raise the cluster version in the background, while they keep serving puts.
  await eventually("cluster version 2 on all nodes", async () => {
    const nodes = await clerk.status({ timeoutMs: 500 });
    return nodes.every(({ status }) => status?.clusterVersion === nativeVersion);
  });
  expect(await clerk.deleteRange({ prefix: "key." })).toMatchObject({ count: load.count });
  console.log(`migration: ${load.count} puts, 5 nodes replaced, 3 restarted`);
});

const sampleKeys = Array.from({ length: 20 }, (_, i) => `key${i}`);

/** One C++ clerk process that puts and gets each key, like the original's callerMain. */
async function runCppClerk(someKeys: readonly string[], value: string): Promise<void> {
  const cppClerk = new CppClerk(cluster.nodesFile);
  for (const key of someKeys) {
    await cppClerk.put(key, value);
    await cppClerk.get(key);
  }
  await cppClerk.finish();
}

async function readAll(from = clerk): Promise<(string | undefined)[]> {
  const values = [];
  for (const key of sampleKeys) values.push(await from.get(key));
  return values;
}

async function replaceWhilePaused(cppNode: CppNode): Promise<void> {
  await cppNode.kill();
  startJs(cppNode.id);
  await cluster.logs(cppNode.id, "node can now vote");
}

function check(id: number, ...flags: string[]) {
  const directory = cluster.nodeDir(id);
  return runInTerminal(migrateCommand, ["check", directory, "-f", cluster.nodesFile, ...flags]);
}

it("preserves what the C++ leader served after several clerk processes", async () => {
  await startCppNodes();
  const leader = await waitForCppLeader(cppNodes);
  const followers = cppNodes.filter((cppNode) => cppNode !== leader);
  await runCppClerk(
    Array.from(sampleKeys, () => "x"),
    "first",
  );
  await runCppClerk(sampleKeys, "second");
  const appending = new CppClerk(cluster.nodesFile);
  await appending.get("key1");
  await appending.append("key1", "appended");
  await appending.finish();
  const served = await readAll();
  // The C++ leader discards a new process's writes as duplicates until its first Get; followers discard all of them.
  expect(served).toEqual([undefined, "appended", ...sampleKeys.slice(2).map(() => "second")]);
  for (const follower of followers) expect([...(await follower.pairs()).keys()]).toEqual(["x"]);

  for (const follower of followers) await replaceWhilePaused(follower);
  const { id } = followers[0]!;
  const out = "Checked 21 keys: the new node matches the C++ leader.\n";
  expect(await check(id)).toEqual({ code: 0, out, err: "" });
  await replaceWhilePaused(leader);
  expect(await readAll()).toEqual(served);
  const tooLate = await check(id);
  expect(tooLate.code).toBe(1);
  expect(tooLate.err).toContain("is not a C++ node");
});

it("detects and repairs values on which the C++ leader diverges from the log", async () => {
  await startCppNodes();
  const first = await waitForCppLeader(cppNodes);
  await runCppClerk(sampleKeys.slice(0, 3), "old");
  await runCppClerk(sampleKeys.slice(0, 4), "new");
  // As a follower, the next leader discarded most of the second process's writes.
  first.child.kill("SIGSTOP");
  const others = cppNodes.filter((cppNode) => cppNode !== first);
  const leader = await waitForCppLeader(others);
  await first.kill();
  await clerk.put("commits", "the log");
  await replaceWhilePaused(first);
  const served = await readAll();
  expect(served.slice(0, 4)).toEqual(["old", "old", "old", "new"]);

  const found = await check(first.id);
  expect(found.code).toBe(1);
  expect(found.err).toContain('key "key1": the C++ leader serves "old", the new node has "new"');
  expect(found.err).toContain("2 of 5 keys differ. Do not stop the C++ leader yet");
  expect((await check(first.id, "--repair")).code).toBe(0);
  await eventually("a clean check", async () => (await check(first.id)).code === 0);
  await replaceWhilePaused(others.find((cppNode) => cppNode !== leader)!);
  await replaceWhilePaused(leader);
  expect(await readAll()).toEqual(served);
});

it("copies the keys of C++ nodes that take snapshots, as those of raftCoreRun do", async () => {
  await startCppNodes({ ...fastStartup, maxStateBytes: 500 });
  const leader = await waitForCppLeader(cppNodes);
  // Keep a single follower, so that every commit waits for it. A second follower could lag and crash on a snapshot.
  const follower = cppNodes.find((cppNode) => cppNode !== leader)!;
  await follower.kill();
  await runCppClerk(sampleKeys.slice(0, 10), "first");
  await runCppClerk(sampleKeys.slice(9), "second");
  expect(leader.snapshotIndex).toBeGreaterThan(0);
  const served = await readAll();
  expect(served).not.toContain(undefined);

  // Replacing a node fails with a hint to use `migrate copy`, which still works.
  startJs(follower.id);
  await cluster.logs(follower.id, "npx mprpc-raft migrate copy");
  const tooEarly = await check(follower.id);
  expect(tooEarly.code).toBe(1);
  expect(tooEarly.err).toContain("use npx mprpc-raft migrate copy");

  const target = await startProcesses(1);
  const keyFile = path.join(target.dir, "keys.txt");
  await writeFile(keyFile, sampleKeys.join("\n"));
  const args = ["copy", keyFile, "--from", cluster.nodesFile, "-f", target.nodesFile];
  const out = "Copied and verified 20 of 20 keys.\n";
  expect(await runInTerminal(migrateCommand, args)).toEqual({ code: 0, out, err: "" });
  expect(await readAll(target.client)).toEqual(served);
});
