/** An encoder sends the value that it is given, or throws. */

import { runInNewContext } from "node:vm";
import { beforeAll, describe, expect, test } from "vitest";
import { Protos, type AnyMessage, type MessageClass } from "./support.js";

type Conversion = `${"from" | "to"}${"Date" | "Millis" | "Json"}`;
type Generated = MessageClass & Record<Conversion, (value: unknown) => unknown>;

/** Like the entities of an ORM, the result has no own properties. */
function withGetters(fields: AnyMessage): object {
  const prototype = {};
  for (const [name, value] of Object.entries(fields))
    Object.defineProperty(prototype, name, { get: () => value });
  return Object.create(prototype);
}

const values: AnyMessage = {
  zero: 0,
  one: 1,
  negative: -1,
  fraction: 1.5,
  wide: 2 ** 32,
  unsafe: 2 ** 53,
  huge: 1e39,
  nan: NaN,
  infinity: Infinity,
  bigZero: 0n,
  bigNegative: -1n,
  bigHuge: 2n ** 64n,
  true: true,
  false: false,
  blank: "",
  digit: "1",
  word: "false",
  surrogate: "\ud800",
  symbol: Symbol("a"),
  function: () => 1,
  buffer: Buffer.of(1),
  noBytes: Buffer.of(),
  floats: Float32Array.of(1),
  arrayBuffer: new ArrayBuffer(1),
  dataView: new DataView(new ArrayBuffer(1)),
  array: [1],
  noElements: [],
  holes: [1, undefined],
  object: { a: 1 },
  bare: Object.assign(Object.create(null), { a: 1 }),
  foreign: runInNewContext("({ a: 1 })"),
  proxy: new Proxy({ a: 1 }, {}),
  entity: withGetters({ a: 1 }),
  date: new Date(1e12),
  map: new Map([["a", 1]]),
  set: new Set([1]),
  iterator: [1].values(),
  regExp: /a/,
  boxed: Object(1),
  promise: Promise.resolve({ a: 1 }),
  // oxlint-disable-next-line unicorn/no-thenable
  query: { then: () => {} },
};
const records = "object bare foreign proxy";

/** Returns the names of the values that each type must send. It must reject all others. */
function listAccepted(mode: string): Record<string, string> {
  const [unsigned, signed] = ["zero one", "zero one negative"];
  const unsigned64 = mode === "bigint" ? "bigZero" : `${unsigned} wide`;
  const signed64 = mode === "bigint" ? "bigZero bigNegative" : `${signed} wide`;
  const float = `${signed} fraction wide unsafe nan infinity`;
  return {
    int32: signed,
    sint32: signed,
    sfixed32: signed,
    uint32: unsigned,
    fixed32: unsigned,
    int64: signed64,
    sint64: signed64,
    sfixed64: signed64,
    uint64: unsigned64,
    fixed64: unsigned64,
    float,
    double: `${float} huge`,
    bool: "true false",
    string: "blank digit word",
    bytes: "buffer noBytes",
    Open: signed,
    Closed: unsigned,
    Inner: `${records} entity`,
    Timestamp: "",
    Duration: "",
    Struct: "",
    Value: "",
    ListValue: "",
    StringValue: "",
    Any: "",
    FieldMask: "",
  };
}

const positions: Record<string, (value: unknown) => unknown> = {
  single: (value) => value,
  explicit: (value) => value,
  member: (value) => value,
  list: (value) => [value],
  entries: (value) => ({ key: value }),
};

function declareHolder([name, accepted]: [string, string]): string {
  const type = accepted === "" ? `google.protobuf.${name}` : name;
  const presence = /^[a-z]|Open/.test(name) ? "[features.field_presence = IMPLICIT]" : "";
  return `message Of${name} {
    ${type} single = 1 ${presence}; ${type} explicit = 2; oneof pick { ${type} member = 3; bool other = 4; }
    repeated ${type} list = 5; map<string, ${type}> entries = 6;
  }`;
}

const protos = new Protos("gen-values");
const imports = ["timestamp", "duration", "struct", "wrappers", "any", "field_mask"];
protos.write({
  "values.proto": `edition = "2023";
    ${imports.map((name) => `import "google/protobuf/${name}.proto";`).join("")}
    enum Open { NONE = 0; }
    enum Closed { option features.enum_type = CLOSED; ZERO = 0; ONE = 1; }
    message Inner { int32 a = 1 [default = 7]; }
    message Needs { int32 id = 1 [features.field_presence = LEGACY_REQUIRED]; }
    message Keys { map<int32, bool> entries = 1; }
    ${Object.entries(listAccepted("number")).map(declareHolder).join("\n")}`,
});

const send = (type: MessageClass, message: unknown): AnyMessage =>
  type.decode(type.encode(message).finish());

/** Returns what arrives in `field` for each of the values that is not rejected. */
function sendEach(
  type: MessageClass,
  field: string,
  build: (value: unknown) => unknown,
): AnyMessage {
  const received: AnyMessage = {};
  for (const [name, value] of Object.entries(values)) {
    let bytes: Uint8Array;
    try {
      bytes = type.encode(build(value)).finish();
    } catch {
      continue;
    }
    received[name] = type.decode(bytes)[field];
  }
  return received;
}

describe.each(["number", "bigint"])("with --int64 %s", (mode) => {
  let messages: Record<string, unknown>;
  const getType = (name: string) => messages[name] as Generated;
  const toInt64 = mode === "bigint" ? BigInt : Number;
  beforeAll(async () => {
    const { err } = await protos.generate(mode, "--int64", mode, protos.path("values.proto"));
    if (err !== "") throw new Error(err);
    messages = await protos.import(mode, "messages");
  });

  const types = Object.entries(listAccepted(mode)).filter(
    ([name]) => mode === "number" || name.endsWith("64"),
  );
  test.each(types)("a field of type %s sends a value unchanged or rejects it", (name, accepted) => {
    const type = getType(`Of${name}`);
    for (const [field, wrap] of Object.entries(positions)) {
      const expected: AnyMessage = {};
      for (const kind of accepted.match(/\w+/g) ?? [])
        expected[kind] = wrap(name === "Inner" ? { a: 1 } : values[kind]);
      const build = (value: unknown) => withGetters({ [field]: wrap(value) });
      const direct = sendEach(type, field, build);
      const created = sendEach(type, field, (value) => type.create(build(value)));
      expect({ field, direct, created }).toEqual({ field, direct: expected, created: expected });
    }
  });

  test("a list is an array, a map is a plain object, and a message is an object", () => {
    const type = getType("Ofint32");
    const maps = Object.fromEntries(records.split(" ").map((name) => [name, { a: 1 }]));
    const lists = { array: [1], buffer: [1], floats: [1], noBytes: [], noElements: [] };
    for (const prepare of [(fields: object) => fields, (fields: object) => type.create(fields)]) {
      expect(sendEach(type, "list", (list) => prepare({ list }))).toEqual(lists);
      expect(sendEach(type, "entries", (entries) => prepare({ entries }))).toEqual(maps);
    }
    const sent = sendEach(getType("Inner"), "a", (value) => value);
    expect(Object.keys(sent).join(" ")).toBe(`${records} entity`);
  });

  test("a default is sent only if it was set", () => {
    const type = getType("Inner");
    expect(Object.keys(send(type, type.create(send(type, {}))))).toEqual([]);
    expect(Object.keys(send(type, withGetters({ a: 7 })))).toEqual(["a"]);
  });

  test("a oneof with two members is rejected", () => {
    const type = getType("Ofstring");
    const changed = Object.assign(send(type, { other: false }), { member: "new" });
    for (const message of [changed, { ...changed }, type.create(changed)])
      expect(() => send(type, message)).toThrow("oneof pick has both member and other");
    expect(send(type, { ...changed, other: null }).member).toBe("new");
    expect(send(type, Object.assign(changed, { pick: "member" })).member).toBe("new");
  });

  test.each([
    ["OfTimestamp", { list: [{}, new Date()] }, /list\[1\]: .*Date.*Timestamp.fromDate/],
    ["OfStruct", { single: { a: 1 } }, /single: .*"a".*Struct.fromJson/],
    ["OfInner", { entries: new Map() }, /entries: .*Object.fromEntries/],
    ["OfInner", { entries: { k: withGetters({ a: 0.5 }) } }, /entries\["k"\].a: 0.5/],
    ["OfClosed", { single: 2 }, /single: 2/],
    ["Ofbool", { entries: { "\ud800": true } }, /entries.*surrogate/],
    ["Keys", { entries: { "1": true, "01": false } }, /entries\["01"\]/],
  ])("an error in %s names the field (%#)", (name, message, problem) => {
    expect(() => send(getType(name), message)).toThrow(problem);
  });

  test("a Timestamp converts to and from a Date", () => {
    const type = getType("Timestamp");
    expect(type.fromDate(new Date(-1))).toEqual({ seconds: toInt64(-1), nanos: 999e6 });
    for (const text of ["0001-01-01", "1970-01-01", "9999-12-31T23:59:59.999Z"])
      expect(type.toDate(send(type, type.fromDate(new Date(text))))).toEqual(new Date(text));
    for (const date of [new Date(NaN), new Date(1e15), "2020-01-01"])
      expect(() => type.fromDate(date)).toThrow("Date");
    for (const fields of [{ nanos: -1 }, { nanos: 1e9 }, { seconds: toInt64(1e12) }])
      expect(() => type.toDate(fields)).toThrow("out of range");
  });

  test("a missing required field is named, and not replaced by its default", () => {
    const type = getType("Needs");
    for (const message of [{}, { id: null }, type.create({})])
      expect(() => type.encode(message)).toThrow("missing required 'id'");
    expect(send(type, withGetters({ id: 0 }))).toEqual({ id: 0 });
  });

  test("an unset field is not converted to a default", () => {
    expect(() => getType("Timestamp").toDate(null)).toThrow("null is not a message");
    expect(() => getType("Duration").toMillis(null)).toThrow("null is not a message");
    expect(() => getType("Struct").toJson(null)).toThrow("null is not a message");
  });

  test("a Duration converts to and from milliseconds", () => {
    const type = getType("Duration");
    expect(type.fromMillis(-1500.25)).toEqual({ seconds: toInt64(-1), nanos: -500_250_000 });
    expect(type.fromMillis(999.9999999)).toEqual({ seconds: toInt64(1), nanos: 0 });
    for (const ms of [0, 0.5, -0.5, -1000, 86_400_001])
      expect(type.toMillis(send(type, type.fromMillis(ms)))).toBe(ms);
    for (const ms of [NaN, Infinity, 1e15, "1"])
      expect(() => type.fromMillis(ms)).toThrow("out of range");
    expect(() => type.toMillis({ seconds: toInt64(1), nanos: -1 })).toThrow("out of range");
  });

  test.each(["Struct", "Value"])("a %s converts to and from JSON", (name) => {
    const type = getType(name);
    const text = '{"a":[0,"",false,null,{},[]],"__proto__":{"fields":1}}';
    const sent = send(type, type.fromJson({ ...JSON.parse(text), omitted: undefined }));
    expect(JSON.stringify(type.toJson(sent))).toBe(text);
    for (const kind of "nan bigZero function date map buffer holes entity".split(" "))
      expect(() => type.fromJson({ a: values[kind] })).toThrow("is not a JSON value");
    const cycle: unknown[] = [];
    cycle.push(cycle);
    expect(() => type.fromJson({ cycle })).toThrow("nested at most 100 levels deep");
  });
});
