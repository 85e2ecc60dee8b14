/** Compares the JSON mapping with that of @bufbuild/protobuf. */

import * as buf from "@bufbuild/protobuf";
import { FileDescriptorSetSchema } from "@bufbuild/protobuf/wkt";
import fc from "fast-check";
import protobuf from "protobufjs";
import protojson from "protobufjs/ext/protojson.js";
import { describe, expect, test } from "vitest";
import { runToEnd } from "../../../lib/scheduler.js";
import { loadSchema } from "../../../rpc/gen/schema.js";
import { parseJson, scanJson } from "../../../rpc/http/jsonSplitter.js";
import { encodeFromJson } from "../../../rpc/http/protoJson.js";
import { bytesPerStep, createJsonRoot } from "../../../rpc/protobuf/json.js";
import { fromJson } from "../../../rpc/protobuf/jsonToWire.js";
import { toJson, toJsonInSteps } from "../../../rpc/protobuf/wireToJson.js";
import { collectGarbage } from "../../support/memory.js";
import { getSampleSize } from "../../support/thorough.js";

const load = (file: string): Uint8Array =>
  loadSchema([file], ["test/rpc/gen/protos"]).descriptorSet;
const schema = load("known.proto");
const type = createJsonRoot(schema).lookupType("known.All");
const registry = buf.createFileRegistry(buf.fromBinary(FileDescriptorSetSchema, schema));
const reference = registry.getMessage("known.All")!;

const format = (bytes: Uint8Array) =>
  buf.toJson(reference, buf.fromBinary(reference, bytes), { registry });
const encode = (json: unknown): Uint8Array => fromJson(type, json);
const any = (name: string, rest = ""): string =>
  `{"@type":"type.googleapis.com/${name}"${rest && ","}${rest}}`;
const wellKnown = (name: string, value: string): string =>
  any(`google.protobuf.${name}`, `"value":${value}`);

/** Every field is tried with every one of these. */
const values = [
  ...`null true false 0 1 -1 1.5 1e3 2147483648 4294967296 3.4028235e38 1e39 1700000000000000 [] {} [null] [[]] [1,"a",{}] {"a":null}
    {"a":{"b":[1,true,null,"c"]},"":{}} {"nullValue":0} {"string_value":"a"} {"__proto__":1} {"seconds":1} {"value":1}
    "" "a" "1" "-1" "1.5" "NaN" "-Infinity" "true" "YQ==" "YQ" "-_8" "a*b" "NULL_VALUE" "UNO" "9223372036854775807"
    "9223372036854775808" "18446744073709551616" "1s" "-0.5s" "1.000000001s" "1.0000000001s" "315576000001s" "1m"
    "1970-01-01T00:00:00Z" "0001-01-01T00:00:00Z" "9999-12-31T23:59:59.999999999Z" "1969-12-31T23:59:59.5Z"
    "2024-02-29T12:00:00.000001+05:30" "0000-12-31T00:00:00Z" "2024-01-01" "2024-01-01T00:00:00" "a.bC,d" "a_b"`.split(
    /\s+/,
  ),
  any("known.All", `"struct":{"n":1},"any":${wellKnown("Duration", '"1s"')}`),
  any("known.All", '"missing":1'),
  any("known.Missing"),
  any("All"),
  any("google.protobuf.Empty"),
  wellKnown("Value", "null"),
  wellKnown("Struct", '{"a":[1]}'),
  wellKnown("Struct", "1"),
  wellKnown("Int64Value", '"1"'),
  wellKnown("Any", wellKnown("FieldMask", '"aB"')),
];

function attempt<T>(run: () => T): T | "error" {
  try {
    return run();
  } catch {
    return "error";
  }
}

test.each(reference.fields.map(({ name }) => name))(
  "the field %s is mapped like the reference",
  (name) => {
    const [actual, expected]: [Record<string, unknown>, Record<string, unknown>] = [{}, {}];
    for (const value of values) {
      const text = `{"${name}":${value}}`;
      const bytes = attempt(() =>
        buf.toBinary(reference, buf.fromJsonString(reference, text, { registry })),
      );
      expected[value] = bytes === "error" ? bytes : [format(bytes), format(bytes)];
      actual[value] = attempt(() => {
        const ours = encode(parseJson(text));
        return [format(ours), toJson(type, bytes === "error" ? ours : bytes)];
      });
    }
    expect(actual).toEqual(expected);
  },
);

test.each([
  ['{"value":1}', 'expected a "@type"'],
  [any("google.protobuf.Value"), 'expected only "@type" and "value"'],
  [any("google.protobuf.Duration", '"value":"1s","nanos":1'), 'expected only "@type" and "value"'],
])("the Any %s is rejected", (text, problem) => {
  expect(() => encode(parseJson(`{"any":${text}}`))).toThrow(problem);
});

test.each([
  [{ value: {} }, "no field is set"],
  [{ any: { value: Buffer.of(8, 1) } }, 'expected a "@type"'],
  [{ any: { type_url: "x/All" } }, "does not declare x/All"],
  [{ timestamp: { nanos: -1 } }, "out of range"],
])("the message %j has no JSON form", (message, problem) => {
  expect(() => toJson(type, type.encode(message).finish())).toThrow(problem);
});

test("an Any can hold a well-known type that the schema does not import", () => {
  const packed = createJsonRoot(load("editions2024.proto")).lookupType(".google.protobuf.Any");
  for (const text of [wellKnown("Struct", '{"a":[1]}'), wellKnown("Duration", '"1s"')]) {
    const bytes = fromJson(packed, parseJson(text));
    expect(JSON.stringify(toJson(packed, bytes))).toBe(text);
  }
});

test("a long integer is exact in a 64-bit field, and stays a number in a Struct", () => {
  const text = '{"struct":{"n":1700000000000000,"s":"1700000000000000"},"int64":9007199254740993}';
  const scanned = runToEnd(scanJson(Buffer.from(text), 100));
  for (const json of [parseJson(text), JSON.parse(scanned.text)])
    expect(toJson(type, encode(json))).toEqual({
      struct: { n: 1_700_000_000_000_000, s: "1700000000000000" },
      int64: "9007199254740993",
    });
});

test.each([
  ["9007199254740993.0", { int64: "9007199254740993" }],
  ["-9.007199254740993e15", { int64: "-9007199254740993" }],
  ["90071992547409930E-1", { int64: "9007199254740993" }],
  ["123456789013e7", { int64: "1234567890130000000" }],
  ["0e999999999999999999", { int64: "0" }],
  ["9007199254740992.5", "error"],
  ["1.00000000000000000001", "error"],
  ["-9223372036854775809.0", "error"],
])("the 64-bit integer %s is exact or rejected, quoted or not", (number, expected) => {
  for (const value of [number, `"${number}"`])
    expect(attempt(() => toJson(type, encode(parseJson(`{"int64":${value}}`))))).toEqual(expected);
});

test("a large message keeps its groups and extensions", () => {
  const old = createJsonRoot(load("proto2.proto")).lookupType(".two.Old");
  const json = { id: 1, item: [{ text: "a".repeat(bytesPerStep) }, {}], "[two.parent]": { id: 2 } };
  const bytes = fromJson(old, json);
  expect(toJson(old, bytes)).toEqual(json);
});

const convert = (target: protobuf.Type, json: object): unknown =>
  toJson(target, runToEnd(encodeFromJson(target, JSON.stringify(json), false)));

describe.each([0, 2 * bytesPerStep])("with %i bytes of padding", (size) => {
  const root = createJsonRoot(load("proto2.proto"));
  const [old, defaults] = [root.lookupType(".two.Old"), root.lookupType(".two.Defaults")];
  const text = "a".repeat(size);

  test.each(["aGkhx", "YQ=", "YWJj=", "=", "YQ==YQ==", "Y Q"])("%s is not base64", (binary) => {
    expect(() => convert(defaults, { text, binary })).toThrow("base64");
  });

  test("required fields are converted, and must be present", () => {
    const json = { id: 0, plain: { text }, "[two.parent]": { id: 2 } };
    expect(convert(old, json)).toEqual(json);
    expect(() => convert(old, { ...json, "[two.parent]": {} })).toThrow("missing required");
  });

  test("concatenated messages are merged, wherever the buffers end", () => {
    const bytes = Buffer.concat([
      fromJson(old, { id: 1, plain: { text }, packed: [1], item: [{}], twowords: {} }),
      fromJson(old, { id: 300, plain: {}, packed: [-300], item: [{}], color: "GREEN" }),
    ]);
    const parts = Array.from(bytes, (byte) => Buffer.of(byte));
    expect(JSON.parse([...toJsonInSteps(old, parts)].join(""))).toEqual({
      id: 300,
      plain: { text },
      packed: [1, -300],
      item: [{}, {}],
      color: "GREEN",
    });
  });
});

test.each([
  '{"a":1,"a":1}',
  '{"a":1,"\\u0061":2}',
  '[{"a":{"b":[]} , "a" :2}]',
  '{"b":{"a":{},"a":2}}',
])("%s has a duplicate key", (text) => {
  expect(() => parseJson(text)).toThrow('duplicate key "a"');
});

test("equal strings that are not keys of the same object are accepted", () => {
  const json = { a: "a", b: ["a", "a", {}, "a", { a: { a: 1 } }, 1], c: "a", 'a"': 1 };
  expect(parseJson(JSON.stringify(json))).toEqual(json);
});

const nulls = Array.from({ length: 2000 }, () => null);
test.each(
  Object.entries({
    nulls,
    list: nulls,
    struct: Object.fromEntries(nulls.entries()),
    any: { "@type": "x/known.All", nulls },
  }),
)("a large value of the field %s takes many steps in both directions", (name, value) => {
  const json = { [name]: value };
  expect([...encodeFromJson(type, JSON.stringify(json), false)].length).toBeGreaterThan(15);
  expect([...toJsonInSteps(type, [encode(json)])].length).toBeGreaterThan(15);
});

test("an enum value may have its own JSON name", () => {
  const { root } = protobuf.parse(`edition = "2026"; message M { repeated E e = 1; }
    enum E { A = 0; B = 1 [(pb.enumvalue.json).string = "b!"]; }`);
  const holder = root.resolveAll().lookupType("M");
  const bytes = runToEnd(encodeFromJson(holder, '{"e":["A","B","b!","?",2]}', true));
  expect(toJson(holder, bytes)).toEqual({ e: ["A", "b!", "b!", 2] });
});

test("unusual and malformed wire data is printed or rejected as by protobufjs", () => {
  const { root } = protobuf.parse(`syntax = "proto3";
    message M { sint64 a = 1; repeated uint32 b = 2; map<int32, bool> c = 3; M d = 4; }`);
  const holder = root.resolveAll().lookupType("M");
  const byte = fc.constantFrom(0, 1, 2, 8, 11, 12, 16, 18, 26, 34, 128);
  const field = fc.oneof(
    fc.tuple(fc.constantFrom(8, 16, 24), byte),
    fc.tuple(fc.constantFrom(10, 18, 26, 34), fc.constant(2), byte, byte),
  );
  fc.assert(
    fc.property(fc.array(field, { maxLength: 4 }), (fields) => {
      const bytes = Buffer.from(fields.flat());
      const expected = attempt(() => protojson.toJson(holder, holder.decode(bytes)));
      expect(attempt(() => toJson(holder, bytes))).toEqual(expected);
    }),
    { numRuns: getSampleSize(1000), seed: 1 },
  );
});

test("the unknown names of an Any are not retained", () => {
  const anyType = type.root.lookupType("google.protobuf.Any");
  collectGarbage();
  const { heapUsed } = process.memoryUsage();
  for (let n = 0; n < 50; n++)
    expect(() => fromJson(anyType, { "@type": `x/known.${"a".repeat(1e6 + n)}` })).toThrow(
      "does not declare",
    );
  collectGarbage();
  expect(process.memoryUsage().heapUsed - heapUsed).toBeLessThan(20e6);
});

test("a FieldMask that would take too long to convert is rejected", () => {
  const mask = type.root.lookupType("google.protobuf.FieldMask");
  expect(fromJson(mask, "a,".repeat(999) + "a")).toHaveLength(3_000);
  expect(() => fromJson(mask, "a,".repeat(40_000) + "a")).toThrow("longer than 65536");
});
