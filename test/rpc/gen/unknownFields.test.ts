/** A message keeps its fields on its way through a program with an older schema. */

import { beforeAll, expect, onTestFinished, test } from "vitest";
import { ByteWriter } from "../../../rpc/byteWriter.js";
import { MprpcChannel, RpcProvider, type RpcChannel, type RpcService } from "../../../rpc/index.js";
import { Protos, type AnyMessage, type MessageClass } from "./support.js";

interface Generated {
  User: MessageClass;
  Public: MessageClass;
}
interface Services {
  Users: new () => RpcService;
  Users_Stub: new (channel: RpcChannel) => { Touch(user: object): Promise<AnyMessage> };
}

function declareSchema(isNew: boolean): string {
  const added = (text: string) => (isNew ? text : "");
  return `syntax = "proto2";
    enum Role { GUEST = 0; MEMBER = 1; ${added("OWNER = 2; BANNED = -1;")} }
    message Address { optional string city = 1; ${added("optional string zip = 2;")} }
    message User {
      optional string name = 1; optional uint32 logins = 2; optional Address home = 4;
      repeated Address visits = 6; map<string, Address> offices = 7;
      optional Role role = 8; repeated Role past = 9; repeated Role offered = 10 [packed = true];
      map<string, Role> teams = 11;
      oneof contact { string mail = 12; ${added("string phone = 13;")} }
      ${added(`optional bool verified = 3; optional bytes photo = 5; optional double score = 14;
        optional fixed32 hash = 15; optional group Note = 16 { optional string text = 1; }`)}
    }
    message Public { optional string name = 1; optional bool admin = 3; }
    service Users { rpc Touch(User) returns (User); }`;
}

const protos = new Protos("gen-unknown");
protos.write({ "old.proto": declareSchema(false), "new.proto": declareSchema(true) });

async function generate(out: string, file: string, ...flags: string[]): Promise<Generated> {
  const { err } = await protos.generate(out, ...flags, protos.path(file));
  if (err !== "") throw new Error(err);
  return (await protos.import(out, "messages")) as unknown as Generated;
}

let old: Generated, copy: Generated, discarding: Generated, current: Generated;
beforeAll(async () => {
  old = await generate("old", "old.proto");
  copy = await generate("copy", "old.proto");
  discarding = await generate("discarding", "old.proto", "--discard-unknown");
  current = await generate("new", "new.proto");
});

const encode = (type: MessageClass, message: unknown) => Buffer.from(type.encode(message).finish());
/** Returns what the new schema reads from the output of `type`. */
const receive = (type: MessageClass, message: unknown) =>
  current.User.decode(encode(type, message));
const decodeOld = (user: object) => old.User.decode(encode(current.User, user));

const address = { city: "London", zip: "W1" };
const ada = {
  name: "Ada",
  verified: true,
  home: address,
  photo: Buffer.of(1, 2, 3),
  visits: [address, { zip: "N7" }],
  offices: { main: address },
  role: 2,
  past: [2, 1],
  offered: [-1, 2, 0],
  teams: { red: 1, blue: 2 },
  phone: "555",
  score: 0.5,
  hash: 7,
  note: { text: "group" },
};

test.each<[string, (user: AnyMessage) => unknown]>([
  ["in place", (user) => Object.assign(user, { logins: 1 })],
  ["by a spread", (user) => ({ ...user, home: { ...(user.home as object) }, logins: 1 })],
  [
    "by create",
    (user) => old.User.create({ ...user, home: { ...(user.home as object) }, logins: 1 }),
  ],
])("unknown fields and enum values survive an edit %s", (_how, edit) => {
  expect(receive(old.User, edit(decodeOld(ada)))).toEqual({ ...ada, logins: 1 });
});

test("unknown fields pass through a server", async () => {
  const { Users } = (await protos.import("old")) as unknown as Services;
  const { Users_Stub } = (await protos.import("new")) as unknown as Services;
  const provider = new RpcProvider();
  onTestFinished(() => provider.close());
  provider.notifyService(
    Object.assign(new Users(), { Touch: (user: object) => ({ ...user, logins: 1 }) }),
  );
  const channel = new MprpcChannel(await provider.run("127.0.0.1", 0));
  onTestFinished(() => channel.close());
  expect(await new Users_Stub(channel).Touch(ada)).toEqual({ ...ada, logins: 1 });
});

test("unknown fields outlive the buffer that they were decoded from", () => {
  for (const user of [ada, { verified: true }]) {
    const bytes = encode(current.User, user);
    const decoded = old.User.decode(bytes);
    bytes.fill(0);
    expect(receive(old.User, decoded)).toMatchObject(user);
  }
});

test("a value that is set overrides an unknown one of its oneof, enum or map key", () => {
  const changes = { mail: "ada@example.com", role: 1, teams: { blue: 0 } };
  const user = receive(old.User, { ...decodeOld(ada), ...changes });
  expect(user).toMatchObject({ ...changes, phone: null });
});

test("JSON and the keys have only the known fields", () => {
  const user = decodeOld({ name: "Ada", verified: true, home: address });
  expect(JSON.stringify(user)).toBe('{"name":"Ada","home":{"city":"London"}}');
  expect(JSON.stringify({ ...(user.home as object) })).toBe('{"city":"London"}');
});

test("only a copy of the same declaration writes a message's unknown fields", () => {
  const user = decodeOld({ name: "Ada", verified: true });
  expect(receive(copy.User, user).verified).toBe(true);
  expect(old.Public.decode(encode(old.Public, { ...user }))).toEqual({ name: "Ada" });
  expect(receive(current.User, { ...user, verified: null }).verified).toBe(false);
});

test("a field with an unexpected wire type is kept", () => {
  const nameAsVarint = Buffer.of(0x08, 0x01);
  expect(encode(old.User, old.User.decode(nameAsVarint))).toEqual(nameAsVarint);
});

test("a message that occurs many times has its unknown fields in one buffer, in order", () => {
  const [input, zips] = [new ByteWriter(), new ByteWriter()];
  for (let i = 0; i < 50_000; i++) {
    input.tag(4, 2).fork().tag(2, 2).string(`${i}`).ldelim();
    zips.tag(2, 2).string(`${i}`);
  }
  const home = old.User.decode(input.finish()).home as Record<symbol, Buffer>;
  const buffers = Object.getOwnPropertySymbols(home).map((key) => home[key]!.toString("hex"));
  expect(buffers).toEqual([zips.finish().toString("hex")]);
});

test("each list item and its parent keep their own unknown fields, of any size", () => {
  const visits = Array.from({ length: 200 }, (_, i) => ({ city: `${i}`, zip: "z".repeat(i) }));
  // The score directly follows the last item's unknown field.
  const user = { visits, score: 0.5 };
  expect(receive(old.User, decodeOld(user))).toMatchObject(user);
});

test("later decodings leave a message's unknown fields alone", () => {
  const user = decodeOld(ada);
  const expected = encode(old.User, user);
  const truncated = encode(current.User, ada).subarray(0, -1);
  expect(() => old.User.decode(truncated)).toThrow("User");
  expect(Object.getOwnPropertySymbols(decodeOld({ name: "Bo" }))).toEqual([]);
  expect(encode(old.User, user)).toEqual(expected);
});

test("--discard-unknown drops unknown fields and enum values", () => {
  const user = discarding.User.decode(encode(current.User, ada));
  expect(Object.getOwnPropertySymbols(user)).toEqual([]);
  expect(receive(discarding.User, user)).toEqual({
    name: "Ada",
    home: { city: "London" },
    visits: [{ city: "London" }, {}],
    offices: { main: { city: "London" } },
    past: [1],
    offered: [0],
    teams: { red: 1 },
  });
  expect(receive(discarding.User, decodeOld({ verified: true })).verified).toBe(false);
});
