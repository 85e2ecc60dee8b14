/** Membership changes by joint consensus (Raft §6). */

import { beforeEach, describe, expect, test } from "vitest";
import { EntryType, versionEntry } from "../../../raft/core/clusterVersions.js";
import {
  encodeMembers,
  type LogEntry,
  type Member,
  type Members,
} from "../../../raft/core/index.js";
import {
  appendEntries,
  maxElectionTimeoutMs,
  minElectionTimeoutMs,
  granted,
  heartbeatMs,
  success,
  TestNode,
  getVoteRequests,
  type OutgoingAppend,
} from "./harness.js";

const version = versionEntry(1, 1, { version: 2, id: new Uint8Array(16) });

function member(id: number, role: Member["role"] = "voter"): Member {
  return { id, role, addresses: [] };
}

function record(members: readonly Member[], oldVoters: readonly number[] = []): Members {
  return { index: 0, members, oldVoters, nextId: 10 };
}

function entryOf(index: number, term: number, members: Members): LogEntry {
  return { index, term, type: EntryType.members, command: encodeMembers(members) };
}

/** Nodes 0 to 2 are voters, and nodes 3 to 5 are learners. */
const first = record([0, 1, 2, 3, 4, 5].map((id) => member(id, id < 3 ? "voter" : "learner")));

function startNode(id = 0): TestNode {
  return new TestNode({ id, knownVersion: 2, entries: [version, entryOf(2, 1, first)] });
}

describe("a leader", () => {
  let node: TestNode;
  let joint: number;

  /** Acknowledges all pending requests to the given followers. */
  function acknowledge(...followers: readonly number[]): void {
    for (const sent of waiting.filter(({ to }) => followers.includes(to))) node.acknowledge(sent);
  }
  let waiting: ReturnType<TestNode["appends"]>;

  beforeEach(() => {
    node = startNode().elect();
    for (let id = 1; id < 6; id++) node.core.setSupportedVersion(id, 4);
    // Node 5 is unreachable.
    node.sync([1, 2, 3, 4]);
  });

  test("that is removed transfers leadership to an old voter, even if a new one is further ahead", () => {
    node.core.changeMembers(record([1, 2, 3].map((id) => member(id))));
    waiting = node.appends();
    node.core.propose([new Uint8Array(1)]);
    const later = node.appends();
    acknowledge(3);
    node.acknowledge(later.find(({ to }) => to === 3)!);
    acknowledge(1);
    const handedTo = (): number[] =>
      node
        .settle()
        .requests.filter(({ request }) => request.type === "TimeoutNow")
        .map(({ to }) => to);
    expect(handedTo()).toEqual([]);
    node.acknowledge(later.find(({ to }) => to === 1)!);
    expect(handedTo()).toEqual([1]);
  });

  describe("that replaces nodes 1 and 2 with nodes 3 to 5", () => {
    beforeEach(() => {
      joint = node.core.changeMembers(record([0, 3, 4, 5].map((id) => member(id)))) as number;
      waiting = node.appends();
    });

    test("does not commit the change with a majority of the new voters alone", () => {
      acknowledge(3, 4);
      expect(node.core.log.commitIndex).toBe(joint - 1);
      acknowledge(1);
      expect(node.core.log.commitIndex).toBe(joint);
    });

    test("does not commit the change with a majority of the old voters alone", () => {
      acknowledge(1, 2, 3);
      expect(node.core.log.commitIndex).toBe(joint - 1);
      acknowledge(4);
      expect(node.core.log.commitIndex).toBe(joint);
    });

    test("starts no other change until joint consensus is complete", () => {
      const another = /another membership change is in progress/;
      expect(node.core.changeMembers(first)).toHaveProperty(
        "message",
        expect.stringMatching(another),
      );
      acknowledge(1, 3, 4);
      expect(node.core.log).toMatchObject({ commitIndex: joint, lastIndex: joint + 1 });
      expect(node.core.changeMembers(first)).toHaveProperty(
        "message",
        expect.stringMatching(another),
      );
      waiting = node.appends();
      acknowledge(1, 2);
      expect(node.core.changeMembers(first)).toHaveProperty(
        "message",
        expect.stringMatching(another),
      );
      acknowledge(3, 4);
      expect(node.core.log.commitIndex).toBe(joint + 1);
      expect(node.core.changeMembers(record([member(0), member(3)]))).toBe(joint + 2);
    });
  });

  test("promotes a learner that has caught up, but not a lagging one", () => {
    const members = first.members.map((one) =>
      one.id < 4 ? one : { ...one, becomesVoter: true as const },
    );
    node.core.changeMembers(record(members));
    for (let beats = 0; beats < 4; beats++) {
      node.elapse(heartbeatMs);
      node.sync([1, 2, 4]);
    }
    const { members: now, oldVoters } = node.core.log.configurations.newest.value.record;
    expect(now.filter(({ role }) => role === "voter").map(({ id }) => id)).toEqual([0, 1, 2, 4]);
    expect(oldVoters).toEqual([]);
  });

  test("promotes a high-latency learner under continuous writes", () => {
    const underWay: { append: OutgoingAppend; arrives: number }[] = [];
    const write = (ms: number): void => {
      for (const end = node.now + ms; node.now < end;) {
        node.elapse(heartbeatMs);
        node.core.propose([new Uint8Array(1)]);
        for (let sent = node.appends(); sent.length > 0; sent = node.appends()) {
          for (const append of sent.filter(({ to }) => to !== 4)) node.acknowledge(append);
          const arrives = node.now + 0.9 * minElectionTimeoutMs;
          underWay.push(
            ...sent.filter(({ to }) => to === 4).map((append) => ({ append, arrives })),
          );
        }
        while ((underWay[0]?.arrives ?? Infinity) <= node.now)
          node.acknowledge(underWay.shift()!.append);
      }
    };
    write(2 * maxElectionTimeoutMs);
    const members = first.members.map((one) =>
      one.id === 4 ? { ...one, becomesVoter: true as const } : one,
    );
    expect(node.core.changeMembers(record(members))).toBeTypeOf("number");
    write(10 * maxElectionTimeoutMs);
    expect(node.core.log.configurations.newest.value.hasVoter(4)).toBe(true);
  });

  test("sends a learner only committed entries", () => {
    const index = node.propose("a");
    waiting = node.appends();
    expect(waiting.map(({ to }) => to)).toEqual([1, 2]);
    acknowledge(1);
    const toLearner = node.appends().find(({ to }) => to === 3)!;
    expect(toLearner.request).toMatchObject({ prevLogIndex: index - 1, leaderCommit: index });
  });

  // A voter demoted early would deny its vote to nodes that have lost the entry and still count it as a voter.
  test("notifies a voter of its demotion only after the change is committed", () => {
    const without2 = record(
      first.members.map((one) => (one.id === 2 ? member(2, "learner") : one)),
    );
    joint = node.core.changeMembers(without2) as number;
    waiting = node.appends();
    acknowledge(1, 2);
    expect(node.core.log.lastIndex).toBe(joint + 1);
    waiting = node.appends();
    const lastSent = (to: number): number[] =>
      waiting.filter((sent) => sent.to === to).map(({ context }) => context.lastIndex);
    expect(lastSent(1)).toEqual([joint + 1]);
    expect(lastSent(2)).toEqual([]);
    acknowledge(1);
    waiting = node.appends();
    expect(lastSent(2)).toEqual([joint + 1]);
  });

  test("does not remove a voter that is needed for a quorum while another voter has no data", () => {
    node.elapse(heartbeatMs);
    const [toFirst] = node.appends().filter(({ to }) => to === 1);
    const reply = { ...success(node.core.term), joining: 7 };
    node.core.appendEntriesReplied(1, toFirst!.context, reply);
    const without2 = record(first.members.filter(({ id }) => id !== 2));
    expect(node.core.changeMembers(without2)).toHaveProperty(
      "message",
      expect.stringMatching(/too many of the new voters are unresponsive or have no data/),
    );
    const without1 = record(first.members.filter(({ id }) => id !== 1));
    expect(node.core.changeMembers(without1)).toBe(node.core.log.lastIndex);
  });

  test.each([
    ["no voter", record([member(0, "learner")]), /a cluster needs at least one voter/],
    [
      "the id of a removed node",
      record([...first.members, member(7)]),
      /member ID 7 has already been used/,
    ],
  ])("rejects a configuration with %s", (_, next, why) => {
    expect(node.core.changeMembers(next)).toHaveProperty("message", expect.stringMatching(why));
  });
});

function elected(node: TestNode, voters: readonly number[]): boolean {
  for (const { to, request } of getVoteRequests(node.settle()))
    if (voters.includes(to)) node.core.requestVoteReplied(to, request, granted(request));
  return node.core.role === "leader";
}

describe("while the voters change from 0, 1, 2 to 3, 4, 5", () => {
  const change = record(
    [3, 4, 5].map((id) => member(id)),
    [0, 1, 2],
  );

  /** Creates node `id` as a candidate whose log has a joint configuration not known to be committed. */
  function candidate(id: number): TestNode {
    const node = startNode(id);
    const append = appendEntries({ term: 1, from: 1, after: [2, 1] });
    node.append({ ...append, entries: [entryOf(3, 1, change)] });
    node.campaign();
    return node;
  }

  test("a candidate requests votes from both old and new voters", () => {
    const requested = getVoteRequests(candidate(0).settle()).map(({ to }) => to);
    expect(requested).toEqual([1, 2, 3, 4, 5]);
  });

  test("a leader needs both majorities", () => {
    expect(elected(candidate(0), [1, 2, 3]), "one new voter").toBe(false);
    expect(elected(candidate(0), [3, 4, 5]), "one old voter").toBe(false);
    expect(elected(candidate(0), [1, 3, 4])).toBe(true);
    expect(elected(candidate(3), [0, 1, 4])).toBe(true);
  });
});

test("a non-voter never campaigns", () => {
  const learner = startNode(3);
  learner.elapse(100_000);
  expect(getVoteRequests(learner.settle())).toEqual([]);
  expect(learner.core.role).toBe("follower");
});
