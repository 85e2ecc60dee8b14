import { describe, expect, test } from "vitest";
import {
  addMember,
  promoteMember,
  removeMember,
  type NewMember,
} from "../../../cluster/members/memberChanges.js";
import {
  firstMembers,
  withRevocations,
  type Member,
  type Members,
} from "../../../raft/core/members.js";

const three = firstMembers(
  [0, 1, 2].map((id) => ({ id, addresses: [`n${id}:1`], certificateId: `c${id}` })),
);
const all = (): boolean => true;
const allButNode1 = (id: number): boolean => id !== 1;

function joining(name: string, more: Partial<NewMember> = {}): NewMember {
  const addresses = [`${name}:1`];
  const identity = { publicKey: name, certificateId: `certificate of ${name}` };
  return { addresses, ...identity, staysLearner: false, replaces: undefined, ...more };
}

/** A member slot reserved by an administrator. */
function reserved(name: string, more: Partial<NewMember> = {}): NewMember {
  return joining(name, { publicKey: undefined, certificateId: undefined, ...more });
}

function memberOf({ members }: Members, id: number): Member | undefined {
  return members.find((member) => member.id === id);
}

describe("a joining node", () => {
  test("becomes a learner with a new id, idempotently", () => {
    const { id, next } = addMember(three, joining("a"));
    expect(id).toBe(3);
    expect(next.nextId).toBe(4);
    expect(memberOf(next, 3)).toEqual({
      id: 3,
      role: "learner",
      becomesVoter: true,
      addresses: ["a:1"],
      publicKey: "a",
      certificateId: "certificate of a",
    });
    expect(addMember(next, joining("a"))).toEqual({ id: 3, next });
    expect(addMember(next, joining("a")).next).toBe(next);
  });

  test.each([
    ["0.0.0.0:1", "other nodes can't connect to 0.0.0.0:1"],
    ["[::]:1", "other nodes can't connect to [::]:1"],
    ["host", "expected HOST:PORT"],
  ])("is rejected with the address %s", (address, message) => {
    expect(() => addMember(three, reserved("a", { addresses: ["a:1", address] }))).toThrow(message);
  });

  test("claims the slot that an administrator reserved for its address", () => {
    const { next } = addMember(three, reserved("a", { replaces: 1 }));
    expect(addMember(next, reserved("a")).next).toBe(next);
    const joined = addMember(next, joining("a"));
    expect(joined.id).toBe(3);
    expect(memberOf(joined.next, 3)).toMatchObject({ publicKey: "a", replaces: 1 });
    expect(joined.next.members).toHaveLength(4);
  });

  test("cannot claim another node's slot", () => {
    expect(() => addMember(three, joining("n1"))).toThrow(
      "node 1 already has the address n1:1: replace it",
    );
    const { next } = addMember(three, joining("a"));
    expect(() => addMember(next, joining("b", { addresses: ["a:1"] }))).toThrow(
      "node 3 already has the address",
    );
    expect(() => addMember(three, joining("a", { addresses: [] }))).toThrow("at least one address");
  });

  test("needs a certificate that no current or former member has used", () => {
    const wanted = joining("a", { certificateId: "c2" });
    expect(() => addMember(three, wanted)).toThrow("certificate belongs to node 2");
    const two = withRevocations(
      { ...three, secrets: [] },
      removeMember(three, 2, all, false),
      () => "",
    );
    expect(() => addMember(two, wanted)).toThrow("belongs to a removed node");
  });
});

describe("a replacement", () => {
  test("keeps the old voter until the new one has caught up, even at the same address", () => {
    const { next } = addMember(three, joining("n2", { replaces: 2 }));
    expect(next.members.map(({ id, role }) => `${id} ${role}`)).toEqual([
      "0 voter",
      "1 voter",
      "2 voter",
      "3 learner",
    ]);
    expect(memberOf(next, 3)).toMatchObject({ replaces: 2, becomesVoter: true });
    expect(() => addMember(next, joining("b", { replaces: 2 }))).toThrow(
      "node 3 is already replacing node 2",
    );
  });

  test("can be requested again, by the administrator or by the node", () => {
    const { next } = addMember(three, reserved("a", { replaces: 2 }));
    expect(addMember(next, reserved("a", { replaces: 2 })).next).toBe(next);
    const joined = addMember(next, joining("a", { replaces: 2 })).next;
    expect(memberOf(joined, 3)).toMatchObject({ replaces: 2, becomesVoter: true, publicKey: "a" });
  });

  test("can be an existing learner", () => {
    const { next } = addMember(three, joining("a", { staysLearner: true }));
    const replacing = addMember(next, reserved("a", { replaces: 0 }));
    expect(replacing.id).toBe(3);
    expect(memberOf(replacing.next, 3)).toMatchObject({ replaces: 0, publicKey: "a" });
  });

  test("of a learner takes effect immediately", () => {
    const { next } = addMember(three, joining("a", { staysLearner: true }));
    const after = addMember(next, joining("b", { replaces: 3 })).next;
    expect(after.members.map(({ id }) => id)).toEqual([0, 1, 2, 4]);
    expect(memberOf(after, 4)?.becomesVoter).toBeUndefined();
  });

  test("of a learner that is replacing a voter inherits that replacement", () => {
    const { next } = addMember(three, joining("a", { replaces: 1 }));
    const after = addMember(next, joining("b", { replaces: 3 })).next;
    expect(after.members.map(({ id }) => id)).toEqual([0, 1, 2, 4]);
    expect(memberOf(after, 4)).toMatchObject({ becomesVoter: true, replaces: 1 });
  });

  test("requires an existing member", () => {
    expect(() => addMember(three, joining("a", { replaces: 7 }))).toThrow("node 7 is not a member");
  });
});

test("a permanent learner can be promoted", () => {
  const { next } = addMember(three, joining("a", { staysLearner: true }));
  expect(memberOf(next, 3)?.becomesVoter).toBeUndefined();
  const promoted = promoteMember(next, 3);
  expect(memberOf(promoted, 3)?.becomesVoter).toBe(true);
  expect(promoteMember(promoted, 3)).toBe(promoted);
  expect(promoteMember(promoted, 0)).toBe(promoted);
  expect(() => promoteMember(next, 4)).toThrow("node 4 is not a member");
});

describe("a removal", () => {
  test("is rejected if the remaining voters would have no quorum", () => {
    expect(removeMember(three, 1, allButNode1, false).members).toHaveLength(2);
    const text = "only 1 of the 2 remaining voters are reachable, which is not a quorum";
    expect(() => removeMember(three, 2, allButNode1, false)).toThrow(text);
    expect(removeMember(three, 2, allButNode1, true).members).toHaveLength(2);
  });

  test("keeps at least one voter and is idempotent", () => {
    const two = removeMember(three, 2, all, false);
    expect(removeMember(two, 2, all, false)).toBe(two);
    const one = removeMember(two, 0, all, false);
    expect(() => removeMember(one, 1, all, true)).toThrow("node 1 is the last voter");
    expect(() => removeMember(one, 9, all, true)).toThrow("node 9 is not a member");
  });

  test("of a member that is being replaced turns its replacement into a regular new voter", () => {
    const { next } = addMember(three, joining("a", { replaces: 2 }));
    const after = memberOf(removeMember(next, 2, all, false), 3);
    expect(after).toMatchObject({ becomesVoter: true });
    expect(after).not.toHaveProperty("replaces");
  });
});
