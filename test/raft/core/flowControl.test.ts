import { describe, expect, test } from "vitest";
import { entryOverheadBytes } from "../../../raft/core/index.js";
import { TestNode, getAppends, heartbeatMs, createLog, mismatch, type Setup } from "./harness.js";

/** Creates the leader of two nodes. Its follower is in the replicate state with nothing in flight. */
function leader(setup: Setup = {}): TestNode {
  return new TestNode({ clusterSize: 2, ...setup }).electAndSync();
}

function indexesOf(node: TestNode): number[][] {
  return node.appends().map(({ request }) => request.entries.map(({ index }) => index));
}

describe("a follower of unknown state is probed", () => {
  test("one request at a time, until one matches", () => {
    const node = new TestNode({ clusterSize: 2, entries: createLog([1, 1, 1]) }).elect();
    const [probe] = node.appends();
    node.core.appendEntriesReplied(1, probe!.context, mismatch(2, 2));
    const [second] = node.appends();
    expect(second!.request.entries.map(({ index }) => index)).toEqual([2, 3, 4]);
    expect(node.core.followers()[0]!.state).toBe("probe");
    expect(node.appends()).toEqual([]);
    node.acknowledge(second!);
    expect(node.core.followers()[0]!.state).toBe("replicate");
  });

  test("heartbeats continue while probing, but their replies don't advance the match index", () => {
    const node = new TestNode({ clusterSize: 2, entries: createLog([1, 1, 1]) }).elect();
    node.appends();
    node.elapse(heartbeatMs);
    const [beat] = node.appends();
    expect([beat!.request.prevLogIndex, beat!.request.entries]).toEqual([0, []]);
    node.acknowledge(beat!);
    expect(node.core.followers()[0]).toMatchObject({ state: "probe", matchIndex: 0 });
    expect(node.appends()).toEqual([]);
  });
});

describe("replication to a matching follower is pipelined", () => {
  test("requests are sent without waiting for replies", () => {
    const node = leader();
    for (const [at, command] of ["a", "b", "c"].entries()) {
      node.propose(command);
      expect(indexesOf(node)).toEqual([[2 + at]]);
    }
  });

  test("at most maxInflightAppends requests are in flight, and each reply frees one slot", () => {
    const node = leader({ maxInflightAppends: 2, maxAppendEntries: 1 });
    node.propose("a", "b", "c", "d", "e");
    const sent = node.appends();
    expect(sent.map(({ context }) => context.lastIndex)).toEqual([2, 3]);
    node.acknowledge(sent[0]!);
    expect(indexesOf(node)).toEqual([[4]]);
    expect(indexesOf(node)).toEqual([]);
  });

  test("at most maxInflightBytes bytes are in flight", () => {
    const bytes = 1 + entryOverheadBytes;
    const node = leader({ maxInflightBytes: 2 * bytes, maxAppendEntries: 1 });
    node.propose("a", "b", "c", "d");
    const sent = node.appends();
    expect(sent.map(({ context }) => context.bytes)).toEqual([bytes, bytes]);
    node.acknowledge(sent[1]!);
    expect(indexesOf(node)).toEqual([[4]]);
  });

  test("the leader throttles replication to the speed of its own disk", () => {
    const bytes = 1 + entryOverheadBytes;
    const node = leader({ clusterSize: 3, maxInflightBytes: 2 * bytes });
    const sent: (number | undefined)[][] = [];
    const step = (command: string): void => {
      node.propose(command);
      const appends = getAppends(node.ready());
      sent.push(appends.map(({ request }) => request.entries.at(-1)?.index));
      for (const append of appends) node.acknowledge(append);
    };
    // Two pending saves are within the limit; the third exceeds it.
    for (const command of ["a", "b", "c", "d", "e"]) step(command);
    expect(sent).toEqual([[2, 2], [3, 3], [4, 4], [], []]);
    expect(node.core.log.durableIndex).toBe(1);
    expect(node.core.log.commitIndex).toBe(4);
    node.persist();
    expect(getAppends(node.ready()).map(({ context }) => context.lastIndex)).toEqual([6, 6]);
  });

  test("requests hold at most maxAppendEntries entries", () => {
    const node = leader({ maxAppendEntries: 2 });
    node.propose("a", "b", "c", "d", "e");
    expect(indexesOf(node)).toEqual([[2, 3], [4, 5], [6]]);
  });

  test("requests hold at most maxAppendBytes bytes, but a larger entry is sent on its own", () => {
    const node = leader({ maxAppendBytes: 2 * (1 + entryOverheadBytes) });
    node.propose("a", "b", "c", "x".repeat(1000), "d");
    expect(indexesOf(node)).toEqual([[2, 3], [4], [5], [6]]);
  });

  test("the leader returns to probing after a rejection", () => {
    const node = leader();
    node.propose("a");
    const [first] = node.appends();
    node.propose("b");
    const [second] = node.appends();
    node.core.appendEntriesReplied(1, second!.context, mismatch(1, 2));
    expect(indexesOf(node)).toEqual([[2, 3]]);
    expect(node.core.followers()[0]!.state).toBe("probe");
    node.acknowledge(first!);
    expect(node.core.followers()[0]!.matchIndex).toBe(2);
  });

  test("a request that arrived out of order is resent", () => {
    const node = leader();
    node.propose("a");
    const [first] = node.appends();
    node.propose("b");
    const [second] = node.appends();
    // The second request arrived out of order and was rejected. The rejection is delivered last, when it is stale.
    node.acknowledge(first!);
    node.core.appendEntriesReplied(1, second!.context, mismatch(1, 2));
    node.elapse(heartbeatMs);
    expect(indexesOf(node)).toEqual([[3]]);
  });

  test("a follower that rejects acknowledged entries gets one request per heartbeat", () => {
    const node = leader();
    node.propose("a");
    let [sent] = node.appends();
    for (let beats = 0; beats < 5; beats++) {
      expect(sent!.context.lastIndex).toBe(2);
      node.core.appendEntriesReplied(1, sent!.context, mismatch(1, 1));
      expect(node.appends()).toEqual([]);
      node.elapse(heartbeatMs);
      [sent] = node.appends();
    }
  });

  test("replies to abandoned requests don't free slots in the window", () => {
    const node = leader({ maxInflightAppends: 2, maxAppendEntries: 1 });
    node.propose("a", "b", "c", "d", "e", "f");
    const provided = node.appends();
    node.core.appendEntriesFailed(1, provided[0]!.context);
    node.elapse(heartbeatMs);
    const [probe] = node.appends();
    node.acknowledge(probe!);
    const window = node.appends();
    expect(window.length).toBe(2);
    node.acknowledge(provided[1]!);
    expect(indexesOf(node)).toEqual([]);
  });
});

describe("an unresponsive follower", () => {
  test("gets one request per heartbeat, regardless of the proposal rate", () => {
    const node = leader();
    node.propose("a");
    for (let beats = 0; beats < 5; beats++) {
      const sent = node.appends();
      expect(sent).toHaveLength(1);
      node.core.appendEntriesFailed(1, sent[0]!.context);
      node.propose("b", "c");
      expect(node.appends()).toEqual([]);
      node.elapse(heartbeatMs);
    }
  });

  test("is resent all lost entries", () => {
    const node = leader();
    node.propose("a");
    const [first] = node.appends();
    node.propose("b");
    node.appends();
    node.core.appendEntriesFailed(1, first!.context);
    node.elapse(heartbeatMs);
    expect(indexesOf(node)).toEqual([[2, 3]]);
  });

  test("is resent the lost entries without newer ones, which would delay its reply", () => {
    const node = leader({ maxAppendEntries: 2 });
    node.propose("a", "b", "c");
    let [sent] = node.appends();
    for (let late = 0; late < 3; late++) {
      node.core.appendEntriesFailed(1, sent!.context);
      node.propose("new");
      node.elapse(heartbeatMs);
      [sent] = node.appends();
      expect(sent!.context).toMatchObject({ prevLogIndex: 1, lastIndex: 3 });
    }
    node.acknowledge(sent!);
    expect(indexesOf(node)).toEqual([[4], [5, 6], [7]]);
  });

  test("is not probed again when a heartbeat fails", () => {
    const node = new TestNode({ clusterSize: 2, entries: createLog([1, 1]) }).elect();
    const [probe] = node.appends();
    node.elapse(heartbeatMs);
    const [beat] = node.appends();
    node.core.appendEntriesFailed(1, beat!.context);
    node.elapse(heartbeatMs);
    expect(indexesOf(node)).toEqual([[]]);
    node.acknowledge(probe!);
    expect(node.core.followers()[0]).toMatchObject({ state: "replicate", matchIndex: 3 });
  });

  test("returns to pipelining after its first reply", () => {
    const node = leader();
    node.propose("a");
    node.core.appendEntriesFailed(1, node.appends()[0]!.context);
    node.elapse(heartbeatMs);
    node.sync();
    node.propose("b");
    node.appends();
    node.propose("c");
    expect(indexesOf(node)).toEqual([[4]]);
  });
});

describe("uncommitted bytes are bounded", () => {
  const bytes = 10 + entryOverheadBytes;
  const command = "0123456789";

  test("above maxUncommittedBytes, commands are rejected until earlier ones commit", () => {
    const node = leader({ maxUncommittedBytes: 3 * bytes });
    node.propose(command, command);
    expect(node.core.propose([new Uint8Array(10), new Uint8Array(10)])).toEqual({
      outcome: "overloaded",
    });
    expect(node.core.log.lastIndex).toBe(3);
    node.propose(command);
    expect(node.core.propose([new Uint8Array(0)])).toEqual({ outcome: "overloaded" });
    node.sync();
    expect(node.propose(command, command, command)).toBe(7);
  });

  test("a command above the limit is accepted if nothing else is uncommitted", () => {
    const node = leader({ maxUncommittedBytes: bytes });
    node.propose(command.repeat(100));
    expect(node.core.propose([new Uint8Array(1)])).toEqual({ outcome: "overloaded" });
    node.sync();
    node.propose(command.repeat(100));
  });

  test("uncommitted entries of earlier leaders don't count", () => {
    const node = new TestNode({
      clusterSize: 2,
      entries: createLog([1, 1, 1]),
      maxUncommittedBytes: bytes,
    }).elect();
    node.propose(command);
    expect(node.core.propose([new Uint8Array(1)])).toEqual({ outcome: "overloaded" });
    node.sync();
    node.propose(command);
    expect(getAppends(node.settle())).toHaveLength(1);
  });
});

describe("heartbeats during replication", () => {
  const large = "x".repeat(100_000);

  test("are not queued behind large appends, and are not rejected if they overtake them", () => {
    const node = leader();
    node.propose(large);
    const [entries] = node.appends();
    expect(entries!.context).toMatchObject({
      mayOvertake: false,
      inflightBytes: entries!.context.bytes,
    });
    node.elapse(heartbeatMs);
    node.propose("more");
    const sent = node.appends();
    expect(sent.map(({ context }) => context.mayOvertake)).toEqual([false, true]);
    expect(sent[1]!.request).toMatchObject({ prevLogIndex: 1, entries: [] });
  });

  test("confirm reads while large appends are in flight", () => {
    const node = leader();
    node.propose(large);
    node.appends();
    node.core.requestRead();
    const [beat] = node.appends();
    expect(beat!.context.mayOvertake).toBe(true);
    node.acknowledge(beat!);
    expect(node.ready().reads).toHaveLength(1);
  });

  test("are skipped if entries are sent", () => {
    const node = leader();
    node.elapse(heartbeatMs);
    node.propose("small");
    expect(node.appends().map(({ request }) => request.entries.length)).toEqual([1]);
  });

  test("don't affect replication if they get no reply", () => {
    const node = leader();
    node.propose(large);
    const [entries] = node.appends();
    node.elapse(heartbeatMs);
    const [beat] = node.appends();
    node.core.appendEntriesFailed(1, beat!.context);
    expect(node.core.followers()[0]!.state).toBe("replicate");
    node.acknowledge(entries!);
    expect(node.core.log.commitIndex).toBe(2);
  });
});
