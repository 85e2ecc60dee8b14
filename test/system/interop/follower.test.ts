import { afterEach, beforeEach, describe, expect, test } from "vitest";
import { patiently } from "../../support/eventually.js";
import { sendFrame, FollowerNode } from "./followerNode.js";
import { fromHex, toHex, vectors } from "./vectorFiles.js";

/**
 * `follower.json` holds an original C++ node's responses to leader and candidate requests. A JS node must respond with
 * identical bytes, except for the differences listed here.
 */

interface FollowerVector {
  readonly method: string;
  readonly description: string;
  readonly requestHex: string;
  readonly response: unknown;
  /** Null if there was no reply, usually because the C++ node crashed. */
  readonly responseHex: string | null;
}

const recorded = vectors<FollowerVector>("follower");

const conflict =
  "ORIGINAL-BUGS 6: the C++ node overwrote entry 2 and kept entry 3 of the older term";
const assertion = "ORIGINAL-BUGS 35 and 7: the C++ node exited on a failed assertion";
const brokenSnapshot =
  "the C++ node installs any data; the reply here is unreadable, so that no leader counts it";
/** An invalid protobuf tag (field number 0). */
const unreadable = "07";
const noSnapshot = "nothing was installed: the log is still empty";

interface Difference {
  readonly why: string;
  /** The JS node's reply; null if it resets the connection. */
  readonly hex: string | null;
}

interface Group {
  readonly name: string;
  /** Setup requests that are not part of the recording. */
  readonly before: readonly string[];
  readonly from: number;
  readonly through: number;
  readonly differences?: Readonly<Record<number, Difference>>;
}

/** A heartbeat from node 1 in term 1000. */
const heartbeat = recorded.find(({ description }) => description === "heartbeat")!.requestHex;
/** A RequestVote in term 11, which the recorded node had already reached. */
const term11 = "180a0772616674527063120b52657175657374566f74651804080b1002";
const entry3 = recorded[19]!.requestHex;

const groups: readonly Group[] = [
  {
    name: "conflicts and late requests",
    before: [heartbeat],
    from: 0,
    through: 10,
    differences: {
      6: { why: conflict, hex: "08e80718032001" },
      7: { why: conflict, hex: "08e80718032001" },
      9: { why: conflict, hex: "08e90718032001" },
      10: { why: assertion, hex: null },
    },
  },
  {
    name: "a different command with the same index and term",
    before: [],
    from: 11,
    through: 12,
    differences: {
      12: { why: `${assertion}; a JS node keeps its entry`, hex: "08e80710012001" },
    },
  },
  { name: "one entry", before: [], from: 13, through: 13 },
  { name: "entries and the commit index", before: [], from: 14, through: 16 },
  {
    name: "a duplicate request below the snapshot index",
    before: [],
    from: 17,
    through: 19,
    differences: { 19: { why: assertion, hex: "08e80710012001" } },
  },
  {
    name: "an empty snapshot",
    before: [],
    from: 20,
    through: 26,
    differences: {
      22: { why: brokenSnapshot, hex: unreadable },
      23: { why: `the C++ node did not respond; ${brokenSnapshot}`, hex: unreadable },
      24: { why: noSnapshot, hex: "089a0818012001" },
      25: { why: noSnapshot, hex: "089a0818012001" },
      26: { why: `${assertion}; and ${noSnapshot}`, hex: "089a0818012001" },
    },
  },
  {
    name: 'the snapshot "22"',
    before: [],
    from: 27,
    through: 28,
    differences: {
      28: { why: `the snapshot crashed the C++ node; ${brokenSnapshot}`, hex: unreadable },
    },
  },
  { name: "a heartbeat", before: [], from: 29, through: 29 },
  { name: "votes", before: [term11], from: 30, through: 35 },
];

let node: FollowerNode;

beforeEach(async () => {
  node = await FollowerNode.start();
});

afterEach(async () => {
  await node.stop();
});

async function getResponse(requestHex: string): Promise<string | null> {
  const reply = await sendFrame(node.port, fromHex(requestHex));
  return reply === null ? null : toHex(reply);
}

test.each(groups)("$name", async ({ before, from, through, differences = {} }) => {
  for (const frame of before) await getResponse(frame);
  for (let i = from; i <= through; i++) {
    const vector = recorded[i]!;
    // Votes are denied within the minimum election timeout of the last leader contact (tested below).
    if (vector.method === "RequestVote") node.advance(350);
    const difference = differences[i];
    const response = { description: vector.description, hex: await getResponse(vector.requestHex) };
    const hex = difference === undefined ? vector.responseHex : difference.hex;
    expect(response).toEqual({ description: vector.description, hex });
  }
});

test("each listed difference deviates from the recording", () => {
  for (const { differences = {} } of groups)
    for (const [index, { hex }] of Object.entries(differences))
      expect(hex).not.toBe(recorded[Number(index)]!.responseHex ?? "silence");
});

test("each vector is in one group", () => {
  const covered = groups.flatMap(({ from, through }) =>
    Array.from({ length: through - from + 1 }, (_, i) => from + i),
  );
  expect(covered).toEqual(recorded.map((_, i) => i));
});

describe("a follower of a C++ leader", () => {
  test("preserves commands byte for byte", async () => {
    await getResponse(recorded[14]!.requestHex);
    await getResponse(recorded[15]!.requestHex);
    await expect.poll(() => node.applied.length, patiently).toBe(3);
    const sent = recorded[14]!.requestHex;
    for (const command of node.applied) expect(sent).toContain(toHex(command));
  });

  test("rejects a candidate while the leader is alive, and doesn't adopt its term (thesis §4.2.3)", async () => {
    await getResponse(recorded[33]!.requestHex);
    expect(await getResponse(recorded[35]!.requestHex)).toBe("08e8071801");
    node.advance(350);
    expect(await getResponse(recorded[35]!.requestHex)).toBe(recorded[35]!.responseHex);
  });

  test("rejects the leader's snapshots but keeps following it, and logs the reason", async () => {
    const [snapshot22, vote] = [recorded[28]!.requestHex, recorded[34]!.requestHex];
    await getResponse(heartbeat);
    for (let i = 0; i < 5; i++) {
      node.advance(200);
      expect(await getResponse(snapshot22)).toBe(unreadable);
    }
    // The last leader contact is within the minimum election timeout, so the vote is denied.
    expect(await getResponse(vote)).toBe("08e8071801");
    expect(node.errors).toEqual([
      "the C++ leader has compacted its log, and its snapshots contain no data, so this node can't catch up: " +
        "keep the remaining C++ nodes running, and copy the keys to a new cluster with npx mprpc-raft migrate copy",
    ]);
  });

  test("acknowledges a duplicate entry", async () => {
    await getResponse(recorded[14]!.requestHex);
    expect(await getResponse(entry3)).toBe("08e80710012001");
    expect(node.lastLogIndex).toBe(3);
  });
});
