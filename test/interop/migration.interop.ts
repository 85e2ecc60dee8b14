import { readFile, rm, writeFile } from "node:fs/promises";
import path from "node:path";
import { afterEach, expect, it, onTestFinished } from "vitest";
import { Clerk } from "../../clerk/index.js";
import { command as migrateCommand } from "../../cli/migrate.js";
import { eventually } from "../support/eventually.js";
import { ProcessCluster } from "../support/processCluster.js";
import { runInTerminal } from "../support/terminal.js";
import { cppHost, CppClerk, cppLeaderOf, CppNode, readySoon } from "./cppProcesses.js";

/** C++ nodes are replaced by the steps of docs/guides/migrating-from-cpp.md. */

const boost = "commandCodec=boost";

let cluster: ProcessCluster;
let cppNodes: CppNode[] = [];
let clerk: Clerk;

afterEach(async () => {
  await clerk.close();
  await Promise.all(cppNodes.map((cppNode) => cppNode.kill()));
  await cluster.destroy();
});

async function startCppNodes(options = readySoon): Promise<void> {
  const starts = ["cppStartMs=400", "cppStartMsPerNode=50"];
  cluster = await ProcessCluster.create(3, [boost, ...starts], cppHost);
  cppNodes = cluster.ports.map((_, id) => new CppNode(cluster.nodesFile, id, options));
  clerk = new Clerk(cluster.nodes);
}

/** Puts one new key after the other; `done` holds the acknowledged values. */
class Load {
  readonly done: string[] = [];
  #stopping = false;
  readonly #running: Promise<void>;

  constructor() {
    this.#running = this.#run();
    // `stop` reports an error.
    this.#running.catch(() => {});
  }

  async more(count: number): Promise<void> {
    const until = this.done.length + count;
    await eventually("more puts", async () => this.done.length >= until);
  }

  async stop(): Promise<void> {
    this.#stopping = true;
    await this.#running;
  }

  async #run(): Promise<void> {
    for (let i = 0; !this.#stopping; i++) {
      await clerk.put(`key.${i}`, `value.${i}`);
      this.done.push(`value.${i}`);
    }
  }
}

async function nodeSays(id: number, text: string): Promise<void> {
  await eventually(`node ${id}: ${text}`, async () =>
    cluster.processes.get(id)!.output.includes(text),
  );
}

/** Node `id` has applied nearly all that the leader has committed. */
async function caughtUp(id: number): Promise<void> {
  await eventually(`node ${id} has everything`, async () => {
    const states = (await clerk.status({ timeoutMs: 500 })).map(({ status }) => status);
    const commit = states.find((status) => status?.Role === "leader")?.CommitIndex;
    return commit !== undefined && (states[id]?.LastApplied ?? 0) >= commit - 50;
  });
}

async function replace(cppNode: CppNode, load: Load): Promise<void> {
  expect(cppNode.end).toBeNull();
  await cppNode.kill();
  cluster.start(cppNode.id);
  await nodeSays(cppNode.id, "node can now vote");
  await load.more(5);
}

/** Node 0 becomes a C++ node again for a while. */
async function backAndForth(load: Load): Promise<void> {
  await cluster.stop(0, "SIGTERM");
  const cppNode = new CppNode(cluster.nodesFile, 0, readySoon);
  cppNodes.push(cppNode);
  const { length } = load.done;
  await eventually("the C++ node to have the log from its first entry", async () => {
    if (cppNode.role === "starting") return false;
    return (await cppNode.pairs()).size >= length;
  });
  await load.more(5);
  expect(cppNode.end).toBeNull();
  await cppNode.kill();
  // The old data directory doesn't know what the C++ node has acknowledged.
  cluster.start(0, ["--rebuild"]);
  await nodeSays(0, "node can now vote");
  await load.more(5);
}

/**
 * The C++ leader ends while a JS node joins. One remaining node has the whole log, but it can't win
 * an election: the leader is gone, and the joining node has no vote yet.
 */
it.each(["first", "second"])(
  "the leader ends while the %s node joins: a new start with --new-cluster brings the cluster back",
  async (which) => {
    await startCppNodes();
    const last = await cppLeaderOf(cppNodes);
    const [first, second] = cppNodes.filter((cppNode) => cppNode !== last);
    const load = new Load();
    await load.more(10);
    if (which === "second") await replace(first!, load);
    await load.stop();
    const { id } = which === "first" ? first! : second!;
    await cppNodes[id]!.kill();
    await last.kill();
    cluster.start(id);
    await nodeSays(id, "it will not vote until");

    await cluster.stop(id, "SIGTERM");
    await rm(path.join(cluster.dataDir, `node${id}`), { recursive: true });
    cluster.start(id, ["--new-cluster"]);
    const keys = load.done.map((_, i) => `key.${i}`);
    expect(await Promise.all(keys.map((key) => clerk.getString(key)))).toEqual(load.done);
    cluster.start(last.id);
    await nodeSays(last.id, "node can now vote");
    await clerk.put("after", "all");
    expect(cppNodes.filter(({ end }) => end?.rule)).toEqual([]);
  },
);

it("node by node, under load, and every acknowledged put is there", async () => {
  await startCppNodes();
  const last = await cppLeaderOf(cppNodes);
  const load = new Load();
  await load.more(10);
  for (const cppNode of cppNodes) if (cppNode !== last) await replace(cppNode, load);
  await replace(last, load);
  await backAndForth(load);

  const list = await readFile(cluster.nodesFile, "utf8");
  await writeFile(cluster.nodesFile, list.replace(`${boost}\n`, ""));
  for (const id of cluster.nodes.keys()) {
    await cluster.stop(id, "SIGTERM");
    cluster.start(id);
    await caughtUp(id);
    await load.more(5);
  }
  await load.stop();
  const keys = load.done.map((_, i) => `key.${i}`);
  expect(await Promise.all(keys.map((key) => clerk.getString(key)))).toEqual(load.done);
  // Only nodes that know the new kinds of log entries are left.
  expect(await clerk.delete({ prefix: "key." })).toMatchObject({ count: load.done.length });
  console.log(`migration: ${load.done.length} puts, 5 nodes replaced, 3 restarted`);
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
  for (const key of sampleKeys) values.push(await from.getString(key));
  return values;
}

async function replaceWhilePaused(cppNode: CppNode): Promise<void> {
  await cppNode.kill();
  cluster.start(cppNode.id);
  await nodeSays(cppNode.id, "node can now vote");
}

function check(id: number, ...flags: string[]) {
  const directory = path.join(cluster.dataDir, `node${id}`);
  return runInTerminal(migrateCommand, ["check", directory, "-f", cluster.nodesFile, ...flags]);
}

it("preserves what the C++ leader served after several clerk processes", async () => {
  await startCppNodes();
  const leader = await cppLeaderOf(cppNodes);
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
  // The C++ leader skips a process's writes until its first Get; its followers skip them all.
  expect(served).toEqual([undefined, "appended", ...sampleKeys.slice(2).map(() => "second")]);
  for (const follower of followers) expect([...(await follower.pairs()).keys()]).toEqual(["x"]);

  for (const follower of followers) await replaceWhilePaused(follower);
  const { id } = followers[0]!;
  const out = "Checked 21 keys: the new node has every served value.\n";
  expect(await check(id)).toEqual({ code: 0, out, err: "" });
  await replaceWhilePaused(leader);
  expect(await readAll()).toEqual(served);
  const tooLate = await check(id);
  expect(tooLate.code).toBe(1);
  expect(tooLate.err).toContain("is not a C++ node");
});

it("stops where the C++ leader serves other values than the log gives, and repairs them", async () => {
  await startCppNodes();
  const first = await cppLeaderOf(cppNodes);
  await runCppClerk(sampleKeys.slice(0, 3), "old");
  await runCppClerk(sampleKeys.slice(0, 4), "new");
  // The next leader was a follower, and has skipped most writes of the second process.
  first.child.kill("SIGSTOP");
  const others = cppNodes.filter((cppNode) => cppNode !== first);
  const leader = await cppLeaderOf(others);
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
  await startCppNodes({ ...readySoon, maxStateBytes: 500 });
  const leader = await cppLeaderOf(cppNodes);
  // With one follower, every commit waits for it. A second one could lag, and crash on a snapshot.
  const follower = cppNodes.find((cppNode) => cppNode !== leader)!;
  await follower.kill();
  await runCppClerk(sampleKeys.slice(0, 10), "first");
  await runCppClerk(sampleKeys.slice(9), "second");
  expect(leader.snapshotIndex).toBeGreaterThan(0);
  const served = await readAll();
  expect(served).not.toContain(undefined);

  // A user who tries to replace a node is sent to the copy, which still works.
  cluster.start(follower.id);
  await nodeSays(follower.id, "mprpc migrate copy");
  const tooEarly = await check(follower.id);
  expect(tooEarly.code).toBe(1);
  expect(tooEarly.err).toContain("use mprpc migrate copy");

  const target = await ProcessCluster.create(1);
  const targetClerk = new Clerk(target.nodes);
  onTestFinished(() => targetClerk.close().then(() => target.destroy()));
  target.startAll();
  const keyFile = path.join(target.dir, "keys.txt");
  await writeFile(keyFile, sampleKeys.join("\n"));
  const args = ["copy", keyFile, "--from", cluster.nodesFile, "-f", target.nodesFile];
  const out = "Copied and verified 20 of 20 keys.\n";
  expect(await runInTerminal(migrateCommand, args)).toEqual({ code: 0, out, err: "" });
  expect(await readAll(targetClerk)).toEqual(served);
});
