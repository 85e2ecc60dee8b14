/** Converts random messages in every direction, and compares the results with those of @bufbuild/protobuf. */

import * as buf from "@bufbuild/protobuf";
import { FileDescriptorSetSchema } from "@bufbuild/protobuf/wkt";
import fc from "fast-check";
import { beforeAll, expect, test } from "vitest";
import { loadSchema } from "../../../rpc/gen/schema.js";
import { createJsonRoot } from "../../../rpc/protobuf/json.js";
import { fromJson } from "../../../rpc/protobuf/jsonToWire.js";
import { toJson, toJsonInSteps } from "../../../rpc/protobuf/wireToJson.js";
import { getSampleSize } from "../../support/thorough.js";
import { Protos, type MessageClass } from "./support.js";

const protos = new Protos("random");
protos.write({
  "tree.proto": `syntax = "proto3";
    enum Color { RED = 0; GREEN = 1; }
    message Tree {
      string name = 1; sint32 count = 2; int64 size = 3; double weight = 4; bool isLeaf = 5; Color color = 6;
      optional string note = 7; repeated string tags = 8; repeated uint32 marks = 9; Tree first = 15;
      repeated Tree children = 16; map<string, Tree> named = 17; string far = 3000;
    }`,
});
const schema = loadSchema(["tree.proto"], [protos.directory]).descriptorSet;
const type = createJsonRoot(schema).lookupType("Tree");
const registry = buf.createFileRegistry(buf.fromBinary(FileDescriptorSetSchema, schema));
const reference = registry.getMessage("Tree")!;

let Tree: MessageClass;
beforeAll(async () => {
  await protos.generate("gen", protos.path("tree.proto"));
  Tree = (await protos.import("gen", "messages"))["Tree"] as MessageClass;
});

const unit = fc.constantFrom("a", '"', "\n", "ü", "緑", "\ufffd", "😀");
const text = fc.string({ unit, maxLength: 60, size: "max" });

function createTrees(depth: number): fc.Arbitrary<buf.JsonObject> {
  const scalars = {
    name: text,
    count: fc.integer(),
    size: fc.maxSafeInteger(),
    weight: fc.double({ noNaN: true, noDefaultInfinity: true }).map((value) => value + 0),
    isLeaf: fc.boolean(),
    color: fc.nat(2),
    note: text,
    tags: fc.array(text, { maxLength: 3 }),
    marks: fc.array(fc.nat(), { maxLength: 3 }),
    far: text,
  };
  if (depth === 0) return fc.record(scalars, { requiredKeys: [] });
  const inner = createTrees(depth - 1);
  const children = fc.array(inner, { maxLength: 2 });
  const named = fc.dictionary(text, inner, { maxKeys: 2 });
  // The members are not in the order of their numbers.
  return fc.record({ named, first: inner, ...scalars, children }, { requiredKeys: [] });
}

const trees = createTrees(2);
const runs = { numRuns: 60 };
const encode = (tree: buf.JsonObject): Buffer =>
  Buffer.from(buf.toBinary(reference, buf.fromJson(reference, tree)));

test("encode, create and the JSON mapping produce the same bytes", () => {
  fc.assert(
    fc.property(trees, (tree) => {
      const expected = encode(tree).toString("hex");
      const results = [tree, Tree.create(tree)].map((each) => Tree.encode(each).finish());
      for (const bytes of [...results, fromJson(type, tree)])
        expect(Buffer.from(bytes).toString("hex")).toBe(expected);
    }),
    runs,
  );
});

test("create copies every nested message, list and map", () => {
  const listObjects = (value: unknown): unknown[] =>
    typeof value === "object" ? [value, ...Object.values(value!).flatMap(listObjects)] : [];
  fc.assert(
    fc.property(trees, (tree) => {
      const created = Tree.create(tree);
      const originals = new Set(listObjects(tree));
      expect(listObjects(created).filter((each) => originals.has(each))).toEqual([]);
      expect(created).toMatchObject(tree);
    }),
    runs,
  );
});

test.each([0, "", false, null, undefined])("create rejects %j in a list of messages", (child) => {
  expect(() => Tree.create({ children: [child] })).toThrow("is not a message");
});

test("the JSON is the same wherever the buffers end", () => {
  fc.assert(
    fc.property(trees, fc.integer({ min: 1, max: 300 }), (tree, partBytes) => {
      const bytes = encode(tree);
      const parts = Array.from({ length: Math.ceil(bytes.length / partBytes) }, (_, at) =>
        bytes.subarray(at * partBytes, (at + 1) * partBytes),
      );
      const expected = buf.toJson(reference, buf.fromJson(reference, tree));
      expect(JSON.parse([...toJsonInSteps(type, parts)].join(""))).toEqual(expected);
    }),
    runs,
  );
});

const attempt = (read: () => unknown): unknown => {
  try {
    return read();
  } catch {
    return "error";
  }
};

test("a string has a JSON form exactly if it is valid UTF-8", () => {
  const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
  const pieces = ["61", "c3bc", "efbfbd", "efbbbf", "f09f9880", "c3", "80", "eda080", "c080", "ff"];
  fc.assert(
    fc.property(fc.array(fc.constantFrom(...pieces), { minLength: 1, maxLength: 3 }), (hex) => {
      const name = Buffer.from(hex.join(""), "hex");
      const actual = attempt(() => toJson(type, Buffer.of(10, name.length, ...name)));
      expect(actual).toEqual(attempt(() => ({ name: decoder.decode(name) })));
    }),
    { numRuns: getSampleSize(300) },
  );
});
