import { describe, expect, it } from "vitest";
import { AppendEntriesReplyCodec } from "../../../proto/index.js";
import { rpcDefaults } from "../../../rpc/options.js";
import { eventually } from "../../support/eventually.js";
import { closeAfterTest } from "../../support/fixtures.js";
import type { ProcessCluster } from "../../support/processCluster.js";
import { ensureJsLeader, ensureCppLeader } from "./leadership.js";
import { Load, ClerkWriter } from "./load.js";
import { createMixedCluster, tapAll } from "./mixedCluster.js";
import type { SeenRequest } from "./seenRequests.js";

/** Verifies that JS nodes send only messages that C++ nodes can handle. */

let cluster: ProcessCluster;

const archive = Buffer.from("22 serialization::archive ");

/** Returns the reasons why a C++ node could not handle the request. */
function wrongWith({ method, append, vote, bytes }: SeenRequest): string[] {
  const wrong: string[] = [];
  if (bytes > 60_000) wrong.push(`${method} of ${bytes} bytes`);
  if (method === "InstallSnapshot") wrong.push("a snapshot");
  if (method === "TimeoutNow") wrong.push("TimeoutNow");
  if (method === "RequestVote" && vote!.PreVote && vote!.Term !== 0) wrong.push("a pre-vote");
  if (append === null) return wrong;
  const { PrevLogIndex, Entries, LeaderCommit } = append;
  const commands = Entries.map(({ Command }) => Buffer.from(Command));
  const size = commands.reduce((sum, { length }) => sum + length, 0);
  if (size > 50_000 && Entries.length > 1) wrong.push(`a batch of ${size} bytes`);
  if (LeaderCommit > PrevLogIndex + Entries.length) wrong.push(`commit ${LeaderCommit}`);
  for (const command of commands)
    if (!command.subarray(0, archive.length).equals(archive))
      wrong.push("command is not an archive");
  return wrong;
}

describe("a JS node", () => {
  it("sends no Raft request to a C++ node until it is ready", async () => {
    // Uses the default delays and a C++ node that starts as slowly as the original.
    cluster = await createMixedCluster(["cpp", "js", "js"], [], { maxStateBytes: -1 });
    const tap = await tapAll(cluster);
    const raftRequests: string[] = [];
    let hellos = 0;
    let after = 0;
    tap.onRequest = (id, request) => {
      if (id !== 0) return;
      const { method } = request;
      // Requests still arrive after the cluster has stopped the C++ node.
      if (cluster.cppNode(0)?.role !== "starting") after++;
      else if (method === "Hello") hellos++;
      else raftRequests.push(method);
    };
    cluster.startAll();
    await cluster.leader((id) => cluster.kinds[id] === "js");
    await cluster.client.put("early", "1");
    expect(cluster.cppNode(0).role).toBe("starting");
    await cluster.cppNode(0).ready();
    await eventually("the C++ node to have the put", async () =>
      (await cluster.cppNode(0).pairs()).has("early"),
    );
    expect(raftRequests).toEqual([]);
    expect(hellos).toBeGreaterThan(0);
    expect(after).toBeGreaterThan(0);
    expect(cluster.unexpectedExits).toEqual([]);
  });

  it("sends a C++ node one request at a time, with entries that it can handle, even if replies are lost", async () => {
    cluster = await createMixedCluster(["cpp", "js", "js"]);
    const tap = await tapAll(cluster);
    const wrong: string[] = [];
    let newestIndex = 0;
    let term = 0;
    /** For each lost reply, whether the next request started at the end of the log. */
    const probes: boolean[] = [];
    /** The in-flight AppendEntries request to the C++ node, if any. */
    let inFlight: SeenRequest | null = null;
    let largest = 0;
    tap.onRequest = (id, request) => {
      if (id !== 0) return;
      wrong.push(...wrongWith(request));
      const { append } = request;
      if (append === null) return;
      largest = Math.max(largest, request.bytes);
      // Reset on a term change, because the new leader's log may differ.
      if (append.Term !== term) newestIndex = 0;
      term = append.Term;
      const last = append.PrevLogIndex + append.Entries.length;
      if (inFlight !== null) probes.push(append.PrevLogIndex >= newestIndex);
      inFlight = request;
      newestIndex = Math.max(newestIndex, last);
    };
    tap.onReply = (_id, _reply, request) => {
      if (request === inFlight) inFlight = null;
    };
    cluster.startAll();
    await cluster.leader();
    const load = closeAfterTest(new Load(ClerkWriter.together(["a", "b", "c"], cluster.nodes)));
    await ensureJsLeader(cluster);
    // Batches grow slowly, so continue until large ones have been observed.
    const isEnough = (rounds: number): boolean =>
      rounds >= 20 || (rounds >= 5 && largest >= 20_000);
    for (let round = 0; !isEnough(round); round++) {
      const before = probes.length;
      tap.hold(0, true);
      await eventually("a lost reply", async () => probes.length > before);
      // Together, these values exceed one batch.
      const value = Buffer.alloc(2_000, "v");
      const puts = Array.from({ length: 100 }, (_, i) =>
        cluster.client.put(`${round}.${i}`, value),
      );
      await Promise.all(puts);
      tap.hold(0, false);
      await load.more(100);
      await ensureJsLeader(cluster);
    }
    await load.stop();
    await ensureJsLeader(cluster);
    expect([...new Set(wrong)]).toEqual([]);
    // Only node 0 is a C++ node; JS nodes accept pipelined requests.
    expect(tap.violations.filter((line) => line.startsWith("node 0"))).toEqual([]);
    expect(probes.length).toBeGreaterThan(4);
    expect(new Set(probes)).toEqual(new Set([true]));
    expect(largest).toBeGreaterThan(20_000);
    expect(cluster.unexpectedExits).toEqual([]);
  });
});

/**
 * Starts two C++ nodes and puts `value` under `count` keys. Returns false if the leader exited after a put timed out,
 * which can happen on a busy machine.
 */
async function startCppNodesWith(count: number, value: Uint8Array): Promise<boolean> {
  cluster = await createMixedCluster(["cpp", "cpp", "js"]);
  cluster.start(0);
  cluster.start(1);
  await cluster.leader();
  // C++ nodes drop a request that is larger than one read, so keep the batches small.
  const clerks = Array.from({ length: 4 }, () => cluster.clerk());
  let isWritten = false;
  const puts = Array.from({ length: count }, (_, i) => clerks[i % 4]!.put(`key${i}`, value));
  const writing = Promise.all(puts).then(
    () => (isWritten = true),
    () => {},
  );
  await eventually("all puts", async () => isWritten || cluster.exits.length > 0);
  await Promise.all(clerks.map((clerk) => clerk.close()));
  await writing;
  return isWritten;
}

describe("a JS follower of a C++ leader", () => {
  it("accepts a log sent as a single request of several MiB", async () => {
    const count = 600;
    const value = Buffer.alloc(9_000, "v");
    expect(count * value.length).toBeGreaterThan(rpcDefaults.maxRequestBytes);
    while (!(await startCppNodesWith(count, value))) await cluster.close();
    cluster.start(2);
    await eventually("the follower to have all keys", async () => {
      return ((await cluster.status(2))?.keys ?? 0) === count;
    });
    expect(cluster.unexpectedExits).toEqual([]);
  });

  it("sends one small reply per request, with a next index that is valid for the leader", async () => {
    cluster = await createMixedCluster(["cpp", "cpp", "js"]);
    const tap = await tapAll(cluster);
    let end = 0;
    const seen = { requests: 0, replies: 0 };
    /** False while the follower is down or frozen. */
    let runs = true;
    /** False from the time the follower is stopped until its first reply after restarting. */
    let isResponsive = true;
    const wrong: string[] = [];
    tap.onRequest = (id, { append }) => {
      if (id !== 2 || append === null) return;
      if (isResponsive) seen.requests++;
      end = Math.max(end, append.PrevLogIndex + append.Entries.length + 1);
    };
    tap.onReply = (id, reply) => {
      if (id !== 2) return;
      if (runs) isResponsive = true;
      seen.replies++;
      wrong.push(...wrongWithReply(reply, end));
    };
    cluster.startAll();
    await cluster.leader();
    const load = closeAfterTest(new Load(ClerkWriter.together(["a"], cluster.nodes)));
    await ensureCppLeader(cluster, load);
    await load.more(50);
    for (const signal of ["SIGTERM", "SIGKILL"] as const) {
      runs = isResponsive = false;
      await cluster.restart(2, signal);
      runs = true;
      await load.more(50);
    }
    runs = isResponsive = false;
    cluster.pause(2);
    await load.more(10);
    cluster.resume(2);
    runs = true;
    await load.more(50);
    await load.stop();
    expect(cluster.kinds[await cluster.leader()]).toBe("cpp");
    expect([...new Set(wrong)]).toEqual([]);
    expect(seen.requests).toBeGreaterThan(50);
    // Some requests are in flight when the follower stops, and it may still be working off those of its pause.
    await eventually("replies to most requests", async () => seen.replies > seen.requests / 2);
    expect(cluster.unexpectedExits).toEqual([]);
  });
});

/** Returns the reasons why a C++ leader whose log ends before `end` could not handle the reply. */
function wrongWithReply(bytes: Buffer, end: number): string[] {
  if (bytes.length > 1_024) return [`a reply of ${bytes.length} bytes`];
  const { Success, UpdateNextIndex: next, AppState } = AppendEntriesReplyCodec.decode(bytes);
  // Replies to other methods, and replies from joining nodes, have a different AppState.
  if (AppState !== 1 || Success || next === -100) return [];
  return next < 1 || next > end ? [`UpdateNextIndex ${next}, expected at most ${end}`] : [];
}

describe("a snapshot from a C++ leader", () => {
  it("is rejected with a logged reason, and the leader doesn't count it as installed", async () => {
    // By default C++ nodes take a snapshot every 50 bytes.
    const stock = { listMs: 200, peerMs: 50 };
    cluster = await createMixedCluster(["cpp", "cpp", "js"], undefined, stock);
    cluster.start(0);
    cluster.start(1);
    const leader = await cluster.leader();
    for (let i = 0; i < 5; i++) await cluster.client.put(`key${i}`, "a value that fills the log");
    const cppNode = cluster.cppNode(leader);
    await eventually("a snapshot", async () => cppNode.snapshotIndex > 0);
    cluster.start(2);
    await eventually("snapshots are sent", async () => cppNode.snapshotsSent > 20);
    // Several snapshots queue up while the follower is paused.
    const before = cppNode.snapshotsSent;
    cluster.pause(2);
    await eventually("more snapshots to be sent", async () => cppNode.snapshotsSent > before + 10);
    cluster.resume(2);
    const then = cppNode.snapshotsSent;
    await eventually("snapshots to be resent", async () => cppNode.snapshotsSent > then + 20);
    const warning =
      "the C++ leader has compacted its log, and its snapshots contain no data, so this node can't catch up: " +
      "keep the remaining C++ nodes running, and copy the keys to a new cluster with npx mprpc-raft migrate copy";
    await cluster.logs(2, warning);
    expect(cppNode.installations).toEqual([]);
    // The leader keeps serving clients.
    await cluster.client.put("after", "1");
    expect(await cluster.client.get("after")).toBe("1");
    expect(await cluster.leader()).toBe(leader);
    expect(cluster.unexpectedExits).toEqual([]);
  });
});
