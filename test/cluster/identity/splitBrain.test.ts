import { expect, test } from "vitest";
import { findConflict } from "../../../cluster/identity/splitBrain.js";
import { firstMembers } from "../../../raft/core/members.js";

const self = { id: 0, publicKey: "key 0", incarnation: "now", clusterId: "ours" };
const peer = { ...self, id: 1, publicKey: "key 1" };
const copy = { ...self, incarnation: "other" };
const foreign = { ...peer, clusterId: "theirs" };

test.each([
  ["nobody", 3, {}, undefined],
  ["itself", 1, { a0: self }, undefined],
  ["a member", 3, { a1: peer }, undefined],
  ["an empty node", 1, { seed: { ...peer, clusterId: undefined } }, undefined],
  ["another cluster at an outdated seed", 3, { seed: foreign }, undefined],
  ["its copy at a seed", 1, { seed: copy }, true],
  ["its copy at its recorded address", 3, { a0: copy }, true],
  ["another cluster at a seed", 1, { seed: foreign }, true],
  ["another cluster in place of a minority", 3, { a1: foreign }, false],
  ["another cluster in place of a majority", 3, { a1: foreign, a2: foreign }, true],
])("a starting node finds %s, with %i members", (_, length, found, preventsStart) => {
  const members = firstMembers(
    Array.from({ length }, (__, id) => ({ id, addresses: [`a${id}`], publicKey: `key ${id}` })),
  );
  expect(findConflict(self, members, new Map(Object.entries(found)))?.preventsStart).toBe(
    preventsStart,
  );
});
