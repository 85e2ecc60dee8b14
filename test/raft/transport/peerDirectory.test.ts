import { describe, expect, test } from "vitest";
import { firstMembers, type Members } from "../../../raft/core/members.js";
import { PeerDirectory } from "../../../raft/transport/peerDirectory.js";

const three = firstMembers(
  [0, 1, 2].map((id) => ({ id, addresses: [`n${id}:1`], certificateId: `c${id}` })),
);

/** Returns the membership record at `index`, with the given nodes removed and added. */
function later(index: number, removed: readonly number[], ...added: readonly number[]): Members {
  const left = three.members.filter(({ id }) => !removed.includes(id));
  const members = [
    ...left,
    ...added.map((id) => ({ id, role: "voter" as const, addresses: [`n${id}:1`] })),
  ];
  return { ...three, index, members, nextId: Math.max(2, ...added) + 1 };
}

/** Returns the membership record at `index`, with a node 3 that has the given storage ID. */
function withNode3(index: number, storageId: string): Members {
  const record = later(index, [], 3);
  const members = record.members.map((one) => (one.id === 3 ? { ...one, storageId } : one));
  return { ...record, members };
}

/** Creates the peer directory of node `me`, whose log ends with `record`. */
function createDirectory(me: number, record = three, own = [`n${me}:1`]): PeerDirectory {
  const directory = new PeerDirectory(me, three, own);
  directory.updateFromLog(record, record);
  return directory;
}

function addressesOf(directory: PeerDirectory, member: number): string[] {
  return directory.getAddresses(member).map(({ host, port }) => `${host}:${port}`);
}

describe("two nodes that connect", () => {
  test("exchange the latest member list and addresses", () => {
    const [old, recent] = [createDirectory(0), createDirectory(3, later(9, [2], 3))];
    recent.handleIntroduction(1, createDirectory(1, three, ["moved:1"]).introduction);
    expect(old.find(3)).toBeUndefined();
    old.handleIntroduction(3, recent.introduction);
    expect(old.find(3)?.role).toBe("voter");
    expect(old.wasRemoved(2)).toBe(true);
    expect(addressesOf(old, 1)).toEqual(["moved:1", "n1:1"]);
    // An older record is ignored.
    old.handleIntroduction(1, createDirectory(1).introduction);
    expect(old.wasRemoved(2)).toBe(true);
  });

  test("detect a member's address change exactly once", () => {
    const directory = createDirectory(0);
    expect(directory.handleIntroduction(1, createDirectory(1).introduction)).toBe(false);
    const moved = createDirectory(1, three, ["moved:1"]).introduction;
    expect(directory.handleIntroduction(1, moved)).toBe(true);
    expect(directory.handleIntroduction(1, moved)).toBe(false);
    expect(addressesOf(directory, 1)[0]).toBe("moved:1");
    expect(directory.getAdvertisedAddresses(1)).toEqual(["moved:1"]);
  });
});

test("a removed node detects its removal exactly once", () => {
  const directory = createDirectory(2);
  let notified = 0;
  directory.onRemoved = () => notified++;
  directory.handleIntroduction(0, createDirectory(0, later(9, [2])).introduction);
  directory.handleIntroduction(1, createDirectory(1, later(10, [2], 3)).introduction);
  expect(notified).toBe(1);
});

describe("a cluster that was restored from a backup", () => {
  test("ignores records older than its log", () => {
    const directory = new PeerDirectory(0, three, ["n0:1"]);
    let notified = 0;
    directory.onRemoved = () => notified++;
    const old = createDirectory(1, later(9, [0], 3)).introduction;
    directory.updateFromLog(three, three, 1e12);
    directory.handleIntroduction(1, old);
    expect(notified).toBe(0);
    expect(directory.find(0)?.id).toBe(0);
  });

  test("treats a node of the old cluster as removed if its id was reassigned", () => {
    const old = new PeerDirectory(3, withNode3(9, "old"), ["n3:1"]);
    let notified = 0;
    old.onRemoved = () => notified++;
    old.handleIntroduction(1, createDirectory(1, withNode3(20, "old")).introduction);
    expect([notified, old.isRemoved]).toEqual([0, false]);
    old.handleIntroduction(1, createDirectory(1, withNode3(1e12 + 5, "new")).introduction);
    expect([notified, old.isRemoved]).toEqual([1, true]);
  });
});

test("a record that may still be rolled back removes no node", () => {
  const directory = createDirectory(0);
  directory.updateFromLog(later(9, [2], 3), three);
  expect(directory.wasRemoved(2)).toBe(false);
  expect(directory.find(3)?.id).toBe(3);
  directory.updateFromLog(three, three);
  expect(directory.find(3)).toBeUndefined();
});

test("a member's certificate comes from the log, or else from the config file", () => {
  const directory = createDirectory(0, later(9, [], 3));
  expect([1, 3, 4].map((id) => directory.getCertificateId(id))).toEqual([
    "c1",
    undefined,
    undefined,
  ]);
});

test.each(["rubbish", "null", "{}", '{"index":1,"nextId":1,"oldVoters":[],"members":[null]}'])(
  "rejects a malformed introduction: %s",
  (text) => {
    const introduction = { Addresses: [], Members: Buffer.from(text) };
    expect(() => createDirectory(0).handleIntroduction(1, introduction)).toThrow(
      /malformed member list|not valid JSON/,
    );
  },
);
