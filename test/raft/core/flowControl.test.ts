import { describe, expect, test } from "vitest";
import { entryOverheadBytes } from "../../../raft/core/index.js";
import { TestNode, appendsOf, heartbeatMs, logOf, mismatch, type Setup } from "./harness.js";

/** Leads two nodes; the follower replicates, with nothing on its way. */
function leader(setup: Setup = {}): TestNode {
  return new TestNode({ clusterSize: 2, ...setup }).electAndSync();
}

function indexesOf(node: TestNode): number[][] {
  return node.appends().map(({ request }) => request.entries.map(({ index }) => index));
}

describe("a follower of unknown state is probed", () => {
  test("one request at a time, until one matches", () => {
    const node = new TestNode({ clusterSize: 2, entries: logOf([1, 1, 1]) }).elect();
    const [probe] = node.appends();
    node.core.appendEntriesReplied(1, probe!.context, mismatch(2, 2));
    const [second] = node.appends();
    expect(second!.request.entries.map(({ index }) => index)).toEqual([2, 3, 4]);
    expect(node.core.followers()[0]!.state).toBe("probe");
    expect(node.appends()).toEqual([]);
    node.acknowledge(second!);
    expect(node.core.followers()[0]!.state).toBe("replicate");
  });

  test("heartbeats go on meanwhile, and their answers prove nothing", () => {
    const node = new TestNode({ clusterSize: 2, entries: logOf([1, 1, 1]) }).elect();
    node.appends();
    node.elapse(heartbeatMs);
    const [beat] = node.appends();
    expect([beat!.request.prevLogIndex, beat!.request.entries]).toEqual([0, []]);
    node.acknowledge(beat!);
    expect(node.core.followers()[0]).toMatchObject({ state: "probe", matchIndex: 0 });
    expect(node.appends()).toEqual([]);
  });
});

describe("a follower that matches gets a pipeline", () => {
  test("requests follow each other without waiting for answers", () => {
    const node = leader();
    for (const [at, command] of ["a", "b", "c"].entries()) {
      node.propose(command);
      expect(indexesOf(node)).toEqual([[2 + at]]);
    }
  });

  test("up to maxInflightAppends requests are unanswered; each reply makes room for one", () => {
    const node = leader({ maxInflightAppends: 2, maxAppendEntries: 1 });
    node.propose("a", "b", "c", "d", "e");
    const sent = node.appends();
    expect(sent.map(({ context }) => context.lastIndex)).toEqual([2, 3]);
    node.acknowledge(sent[0]!);
    expect(indexesOf(node)).toEqual([[4]]);
    expect(indexesOf(node)).toEqual([]);
  });

  test("up to maxInflightBytes bytes are unanswered", () => {
    const bytes = 1 + entryOverheadBytes;
    const node = leader({ maxInflightBytes: 2 * bytes, maxAppendEntries: 1 });
    node.propose("a", "b", "c", "d");
    const sent = node.appends();
    expect(sent.map(({ context }) => context.bytes)).toEqual([bytes, bytes]);
    node.acknowledge(sent[1]!);
    expect(indexesOf(node)).toEqual([[4]]);
  });

  test("the leader sends no more than its own disk can follow", () => {
    const bytes = 1 + entryOverheadBytes;
    const node = leader({ clusterSize: 3, maxInflightBytes: 2 * bytes });
    const sent: (number | undefined)[][] = [];
    const step = (command: string): void => {
      node.propose(command);
      const appends = appendsOf(node.ready());
      sent.push(appends.map(({ request }) => request.entries.at(-1)?.index));
      for (const append of appends) node.acknowledge(append);
    };
    // Two saves under way are not over the limit; the third is.
    for (const command of ["a", "b", "c", "d", "e"]) step(command);
    expect(sent).toEqual([[2, 2], [3, 3], [4, 4], [], []]);
    expect(node.core.log.durableIndex).toBe(1);
    expect(node.core.log.commitIndex).toBe(4);
    node.persist();
    expect(appendsOf(node.ready()).map(({ context }) => context.lastIndex)).toEqual([6, 6]);
  });

  test("requests hold at most maxAppendEntries entries", () => {
    const node = leader({ maxAppendEntries: 2 });
    node.propose("a", "b", "c", "d", "e");
    expect(indexesOf(node)).toEqual([[2, 3], [4, 5], [6]]);
  });

  test("requests hold at most maxAppendBytes bytes, but a larger entry goes alone", () => {
    const node = leader({ maxAppendBytes: 2 * (1 + entryOverheadBytes) });
    node.propose("a", "b", "c", "x".repeat(1000), "d");
    expect(indexesOf(node)).toEqual([[2, 3], [4], [5], [6]]);
  });

  test("after a refusal the leader probes again", () => {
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

  test("a request that overtook the one before it is sent again", () => {
    const node = leader();
    node.propose("a");
    const [first] = node.appends();
    node.propose("b");
    const [second] = node.appends();
    // The second arrived first and was refused; its answer comes last, when it would match.
    node.acknowledge(first!);
    node.core.appendEntriesReplied(1, second!.context, mismatch(1, 2));
    node.elapse(heartbeatMs);
    expect(indexesOf(node)).toEqual([[3]]);
  });

  test("a follower that refuses acknowledged entries gets one request each heartbeat", () => {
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

  test("replies to abandoned requests make no room in the window", () => {
    const node = leader({ maxInflightAppends: 2, maxAppendEntries: 1 });
    node.propose("a", "b", "c", "d", "e", "f");
    const given = node.appends();
    node.core.appendEntriesFailed(1, given[0]!.context);
    node.elapse(heartbeatMs);
    const [probe] = node.appends();
    node.acknowledge(probe!);
    const window = node.appends();
    expect(window.length).toBe(2);
    node.acknowledge(given[1]!);
    expect(indexesOf(node)).toEqual([]);
  });
});

describe("a follower that does not answer", () => {
  test("gets one request each heartbeat, however many commands come", () => {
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

  test("gets all lost entries again", () => {
    const node = leader();
    node.propose("a");
    const [first] = node.appends();
    node.propose("b");
    node.appends();
    node.core.appendEntriesFailed(1, first!.context);
    node.elapse(heartbeatMs);
    expect(indexesOf(node)).toEqual([[2, 3]]);
  });

  test("gets these entries without newer ones, which it would have to save before it can answer", () => {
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

  test("gets no second probe because a heartbeat failed", () => {
    const node = new TestNode({ clusterSize: 2, entries: logOf([1, 1]) }).elect();
    const [probe] = node.appends();
    node.elapse(heartbeatMs);
    const [beat] = node.appends();
    node.core.appendEntriesFailed(1, beat!.context);
    node.elapse(heartbeatMs);
    expect(indexesOf(node)).toEqual([[]]);
    node.acknowledge(probe!);
    expect(node.core.followers()[0]).toMatchObject({ state: "replicate", matchIndex: 3 });
  });

  test("gets a pipeline again after its first reply", () => {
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

describe("bytes that wait for commitment are bounded", () => {
  const bytes = 10 + entryOverheadBytes;
  const command = "0123456789";

  test("above maxUncommittedBytes, commands are refused until others are committed", () => {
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

  test("a command above the bound is accepted when no other waits", () => {
    const node = leader({ maxUncommittedBytes: bytes });
    node.propose(command.repeat(100));
    expect(node.core.propose([new Uint8Array(1)])).toEqual({ outcome: "overloaded" });
    node.sync();
    node.propose(command.repeat(100));
  });

  test("uncommitted entries of earlier leaders don't count", () => {
    const node = new TestNode({
      clusterSize: 2,
      entries: logOf([1, 1, 1]),
      maxUncommittedBytes: bytes,
    }).elect();
    node.propose(command);
    expect(node.core.propose([new Uint8Array(1)])).toEqual({ outcome: "overloaded" });
    node.sync();
    node.propose(command);
    expect(appendsOf(node.settle())).toHaveLength(1);
  });
});

describe("heartbeats beside entries", () => {
  const large = "x".repeat(100_000);

  test("don't wait behind many bytes, and are never refused for coming early", () => {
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

  test("confirm reads while many bytes are under way", () => {
    const node = leader();
    node.propose(large);
    node.appends();
    node.core.requestRead();
    const [beat] = node.appends();
    expect(beat!.context.mayOvertake).toBe(true);
    node.acknowledge(beat!);
    expect(node.ready().reads).toHaveLength(1);
  });

  test("are left out if entries are sent", () => {
    const node = leader();
    node.elapse(heartbeatMs);
    node.propose("small");
    expect(node.appends().map(({ request }) => request.entries.length)).toEqual([1]);
  });

  test("that get no reply don't affect the entries", () => {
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
