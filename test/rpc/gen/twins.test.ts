/** A value under the camelCase name of a field is rejected, because it would not be sent. */

import { beforeAll, expect, test } from "vitest";
import { Protos, type MessageClass } from "./support.js";

const protos = new Protos("gen-twins");
protos.write({
  "twins.proto": `edition = "2023";
    message User {
      uint32 user_id = 1 [features.field_presence = IMPLICIT];
      string nick_name = 2; repeated string tag_ids = 3; map<string, bool> by_name = 4;
      User best_friend = 5; oneof contact { string mail_address = 6; bool no_mail = 7; }
      string ClientId = 8; string line_2 = 9;
    }
    message Needs { int32 order_id = 1 [features.field_presence = LEGACY_REQUIRED]; }
    message Taken {
      string first_name = 1 [json_name = "first"]; string firstName = 2; string to_string = 3;
      string pay_with = 4; oneof payWith { bool card = 5; } string _id = 6;
    }`,
});

let types: Record<"User" | "Needs" | "Taken", MessageClass>;
beforeAll(async () => {
  const { err } = await protos.generate("gen", protos.path("twins.proto"));
  if (err !== "") throw new Error(err);
  types = (await protos.import("gen", "messages")) as typeof types;
});

const send = (type: MessageClass, message: unknown) => type.decode(type.encode(message).finish());

test.each([
  ["userId", "user_id", 7],
  ["userId", "user_id", 0],
  ["nickName", "nick_name", "Ada"],
  ["tagIds", "tag_ids", ["a"]],
  ["byName", "by_name", { a: true }],
  ["bestFriend", "best_friend", {}],
  ["mailAddress", "mail_address", "ada@example.com"],
  ["clientId", "ClientId", "a"],
  ["line2", "line_2", "a"],
])("%s is rejected if %s is not set (%#)", (twin, name, value) => {
  const { User } = types;
  const problem = `"${twin}" is not a field; use "${name}"`;
  expect(() => User.encode({ [twin]: value })).toThrow(`User: ${problem}`);
  expect(() => User.encode({ [name]: null, [twin]: value })).toThrow(problem);
  expect(() => User.encode({ best_friend: { [twin]: value } })).toThrow(
    `User.best_friend: ${problem}`,
  );
  expect(() => User.create({ [twin]: value })).toThrow(problem);
});

test.each([{ userId: 7 }, { nickName: "Ada" }, { tagIds: ["a"] }, { byName: { a: true } }])(
  "assigning %j to a decoded message is rejected",
  (change) => {
    const user = Object.assign(send(types.User, {}), change);
    expect(() => send(types.User, user)).toThrow("is not a field");
  },
);

test("the error for a required field names its twin", () => {
  expect(() => types.Needs.encode({ orderId: 1 })).toThrow('"orderId" is not a field');
});

test.each([
  { user_id: 7, userId: 8 },
  { user_id: 0, userId: 8 },
  { tag_ids: [], tagIds: [], by_name: {}, byName: {} },
  { userId: null, nickName: undefined },
  { userId: () => 7, somethingElse: 1 },
])("a twin is ignored if its field is set, or if it holds no value (%#)", (user) => {
  for (const message of [user, types.User.create(user)])
    expect(send(types.User, message).user_id).toBe(user.user_id ?? 0);
});

test("a getter may be an alias of a field that has its default", () => {
  const user = send(types.User, {});
  Object.defineProperty(user, "nickName", { get: () => user.nick_name });
  expect(Object.keys(send(types.User, user))).not.toContain("nick_name");
});

test("another field, a oneof or a built-in property is not a twin", () => {
  const taken = send(types.Taken, { firstName: "Ada", card: true, id: 1, Id: 1 });
  expect(send(types.Taken, taken)).toEqual({ firstName: "Ada", card: true });
});
