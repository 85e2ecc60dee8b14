import { readFile, rm, writeFile } from "node:fs/promises";
import path from "node:path";
import { afterEach, expect, it } from "vitest";
import { Clerk } from "../../clerk/index.js";
import { eventually } from "../support/eventually.js";
import { ProcessCluster } from "../support/processCluster.js";
import { cppHost, cppLeaderOf, CppNode, readySoon } from "./cppProcesses.js";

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

async function startCppNodes(): Promise<void> {
  const starts = ["cppStartMs=400", "cppStartMsPerNode=50"];
  cluster = await ProcessCluster.create(3, [boost, ...starts], cppHost);
  cppNodes = cluster.ports.map((_, id) => new CppNode(cluster.nodesFile, id, readySoon));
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
  await nodeSays(cppNode.id, "node votes from now on");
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
  await nodeSays(0, "node votes from now on");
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
    await nodeSays(id, "it asks all others");

    await cluster.stop(id, "SIGTERM");
    await rm(path.join(cluster.dataDir, `node${id}`), { recursive: true });
    cluster.start(id, ["--new-cluster"]);
    const keys = load.done.map((_, i) => `key.${i}`);
    expect(await Promise.all(keys.map((key) => clerk.getString(key)))).toEqual(load.done);
    cluster.start(last.id);
    await nodeSays(last.id, "node votes from now on");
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
