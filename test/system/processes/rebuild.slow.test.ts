/** Real processes whose data directories are missing or corrupt. */

import { readdir, readFile, writeFile } from "node:fs/promises";
import path from "node:path";
import { expect, test } from "vitest";
import type { Clerk } from "../../../clerk/index.js";
import { waitForVoters } from "../../support/clusterCalls.js";
import { eventually } from "../../support/eventually.js";
import { createProcesses, startProcesses } from "../../support/fixtures.js";
import type { ProcessCluster } from "../../support/processCluster.js";
import { corruptOnce } from "./corruptOnce.js";

let cluster: ProcessCluster;
let clerk: Clerk;

async function start(): Promise<number> {
  cluster = await startProcesses(3);
  clerk = cluster.client;
  for (let i = 0; i < 20; i++) await clerk.put(`key${i}`, `${i}`);
  return await cluster.follower();
}

async function votesAgain(id: number): Promise<void> {
  await cluster.logs(id, "node can now vote");
}

async function expectAllWithout(other: number): Promise<void> {
  await cluster.stop(other, "SIGKILL");
  await clerk.put("after", "1");
  for (let i = 0; i < 20; i++) expect(await clerk.get(`key${i}`)).toBe(`${i}`);
}

test("a node that lost its data catches up fully before it votes", async () => {
  const id = await start();
  await cluster.wipe(id);
  // With another node down, the remaining two may lack committed entries, so neither may be elected.
  const other = (id + 1) % 3;
  await cluster.stop(other, "SIGKILL");
  cluster.start(id);
  await cluster.logs(id, "it will not vote until");
  const tooEarly = clerk.put("too early", "1", { timeoutMs: 1_500 });
  await expect(tooEarly).rejects.toBeInstanceOf(Error);
  cluster.start(other);
  await votesAgain(id);
  await expectAllWithout(other);
});

test("a node with a corrupt log fails to start, and --rebuild recovers it", async () => {
  const id = await start();
  await cluster.stop(id, "SIGKILL");
  const directory = cluster.nodeDir(id);
  const segment = path.join(directory, "wal-0000000000000001.log");
  const bytes = await readFile(segment);
  bytes.writeUInt8(bytes.readUInt8(160) ^ 1, 160);
  await writeFile(segment, bytes);
  const rejected = cluster.start(id);
  expect(await rejected.exited).toMatchObject({ code: 65 });
  expect(rejected.output).toMatch(/corrupt.*wal-0000000000000001\.log at byte 128/s);
  expect(rejected.output).toContain("--rebuild");
  cluster.start(id, ["--rebuild"]);
  await votesAgain(id);
  const names = await readdir(path.join(cluster.dir, "data"));
  expect(names.filter((name) => name.startsWith(`node${id}.broken-`))).toHaveLength(1);
  await expectAllWithout((id + 1) % 3);
});

// The founding node's config file lists no peers, so without --rebuild it would bootstrap a new cluster.
test("--rebuild recovers the founding node of a single-node cluster that has grown", async () => {
  cluster = await startProcesses(1);
  await cluster.join(1);
  await cluster.join(2);
  await waitForVoters(cluster, 0, 1, 2);
  clerk = cluster.client;
  await clerk.put("x", "1");
  await cluster.stop(0, "SIGKILL");
  const rebuilt = cluster.start(0, ["--rebuild"]);
  expect(await clerk.get("x")).toBe("1");
  await votesAgain(0);
  expect(rebuilt.child.exitCode).toBe(null);
});

test("--rebuild recovers a node that joined later", async () => {
  cluster = await startProcesses(1);
  await cluster.join(1);
  await waitForVoters(cluster, 0, 1);
  clerk = cluster.client;
  await cluster.join(2);
  await waitForVoters(cluster, 0, 1, 2);
  await clerk.put("x", "1");
  await cluster.stop(2, "SIGKILL");
  await cluster.join(2, ["--rebuild"]);
  await votesAgain(2);
  expect(cluster.processes.get(2)!.output).toContain("quarantined the data directory");
  await waitForVoters(cluster, 0, 1, 2);
});

/** Node.js flags that kill the process right after it quarantines its data directory. */
const killedWhileRebuilding = [
  "--import",
  `data:text/javascript,${encodeURIComponent(`
    import fs from "node:fs";
    const { rename } = fs;
    fs.rename = (from, to, done) =>
      rename(from, to, (error) => {
        if (!error && to.includes(".broken-")) process.kill(process.pid, "SIGKILL");
        done(error);
      });`)}`,
];

// Without a data directory, node 0 would bootstrap a new cluster and node 2 would join under a new ID.
test("an interrupted rebuild resumes on the next start", async () => {
  cluster = await startProcesses(1);
  await cluster.join(1);
  await waitForVoters(cluster, 0, 1);
  await cluster.join(2);
  await waitForVoters(cluster, 0, 1, 2);
  clerk = cluster.client;
  await clerk.put("x", "1");
  const starts = {
    0: (extra: string[] = []) => cluster.start(0, extra),
    2: (extra: string[] = []) => cluster.join(2, extra),
  };
  for (const [id, run] of Object.entries(starts)) {
    await cluster.stop(Number(id), "SIGKILL");
    cluster.nodeFlags = killedWhileRebuilding;
    expect(await (await run(["--rebuild"])).exited).toMatchObject({ signal: "SIGKILL" });
    cluster.nodeFlags = [];
    const next = await run();
    const ended = next.exited.then(() => "ended");
    expect(await Promise.race([ended, votesAgain(Number(id))])).not.toBe("ended");
    expect(next.output).toContain(`node ${id} on `);
  }
  expect(await clerk.get("x")).toBe("1");
});

test("a node whose data has diverged rebuilds automatically", async () => {
  cluster = await createProcesses(3);
  const id = 1;
  cluster.nodeFlags = corruptOnce();
  const wrong = cluster.start(id);
  cluster.nodeFlags = [];
  cluster.start(0);
  cluster.start(2);
  clerk = cluster.client;
  for (let i = 0; i < 20; i++) await clerk.put(`key${i}`, `${i}`);
  const text = "node 1 is rebuilding from its peers: this node's data has diverged";
  await eventually("the node to notice", async () => wrong.errors.includes(text));
  await eventually("the node to vote again", async () =>
    /quarantined the data directory.*node can now vote/s.test(wrong.output),
  );
  await eventually("the replicas to converge", async () => {
    const nodes = await clerk.status();
    return nodes.every(({ status }) => status?.differingNodes.length === 0);
  });
  await expectAllWithout(2);
  expect(wrong.child.exitCode).toBe(null);
});
