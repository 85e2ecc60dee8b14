import { expect, test } from "vitest";
import { findConflict, mustStop } from "../../../cluster/identity/splitBrain.js";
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

const alone = firstMembers([{ id: 0, addresses: [] }]);
const grown = { ...alone, nextId: 3 };

test.each([
  ["stops a node that was never ready", grown, false, 600_000, true, true],
  ["spares a node that it would have let start", grown, false, 0, false, false],
  ["spares a node that has been ready", grown, true, 0, true, false],
  ["stops a sole member in its first minute", alone, true, 59_999, false, true],
  ["spares a sole member after a minute", alone, true, 60_000, true, false],
  ["spares a restored sole member", { ...alone, generation: 0 }, true, 0, true, false],
])("late proof %s", (_, members, hasBeenReady, uptimeMs, preventsStart, stops) => {
  expect(mustStop({ evidence: "", preventsStart }, { members, hasBeenReady, uptimeMs })).toBe(
    stops,
  );
});
