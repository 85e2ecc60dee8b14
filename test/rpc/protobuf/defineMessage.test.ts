import fc from "fast-check";
import protobuf from "protobufjs";
import { describe, expect, test } from "vitest";
import * as proto from "../../../proto/index.js";
import { RpcError, RpcStatus, type Codec } from "../../../rpc/index.js";
import { encode } from "../../support/encoding.js";
import * as kvServerRpc from "../../support/kvServerRpc.js";
import { vectors } from "../../system/interop/vectorFiles.js";

const codecs = new Map<string, Codec<unknown>>(
  Object.entries({ ...proto, ...kvServerRpc }).flatMap(([name, value]) =>
    name.endsWith("Codec") ? [[name.slice(0, -"Codec".length), value as Codec<unknown>]] : [],
  ),
);

/** Reference implementation: protobufjs reflection, which shares only the .proto files with the generated code. */
const root = new protobuf.Root().loadSync(
  ["rpcheader", "raftRPC", "kvServerRPC"].map((name) => `proto/${name}.proto`),
  { keepCase: true },
);
const types = ["RPC", "raftRpcProctoc", "raftKVRpcProctoc"].flatMap((space) =>
  (root.lookup(space) as protobuf.Namespace).nestedArray.filter(
    (nested) => nested instanceof protobuf.Type,
  ),
);

function statusOf(action: () => unknown): [RpcStatus, string] {
  try {
    action();
  } catch (error) {
    if (error instanceof RpcError) return [error.status, error.message];
    throw error;
  }
  throw new Error("expected an exception");
}

const encodeBad = (message: proto.AppendEntriesArgs.$Properties) => () =>
  encode(proto.AppendEntriesArgsCodec, message);

function decodeOutcome(garbage: Uint8Array): string {
  try {
    proto.AppendEntriesArgsCodec.decode(garbage);
    return "decoded";
  } catch (error) {
    return error instanceof RpcError ? "RpcError" : String(error);
  }
}

function fieldArbitrary(field: protobuf.Field, depth: number): fc.Arbitrary<unknown> {
  if (field.resolvedType instanceof protobuf.Type) {
    const inner = messageArbitrary(field.resolvedType, depth + 1);
    return field.repeated ? fc.array(inner, { maxLength: 3 }) : inner;
  }
  if (field.resolvedType instanceof protobuf.Enum) {
    return fc.constantFrom(...Object.values(field.resolvedType.values));
  }
  const arbitraries: Record<string, fc.Arbitrary<unknown>> = {
    bytes: fc.uint8Array({ maxLength: 300 }),
    string: fc.string({ unit: "grapheme" }),
    bool: fc.boolean(),
    int32: fc.integer(),
    uint32: fc.nat(0xffff_ffff),
    int64: fc.maxSafeInteger(),
    uint64: fc.maxSafeNat(),
    double: fc.double({ noNaN: true }),
  };
  const arbitrary = arbitraries[field.type]!;
  return field.repeated ? fc.array(arbitrary, { maxLength: 3 }) : arbitrary;
}

function messageArbitrary(type: protobuf.Type, depth = 0): fc.Arbitrary<object> {
  const fields = Object.fromEntries(
    type.fieldsArray.map((field) => [field.name, fieldArbitrary(field.resolve(), depth)]),
  );
  return fc.record(fields, { requiredKeys: [] });
}

interface Vector {
  readonly message: string;
  readonly name: string;
  readonly fields: Record<string, unknown>;
  readonly hex: string;
}
const protoVectors = vectors<Vector>("proto");

/** The test vectors name a `bytes` field `<Field>Hex`. */
function fromVector(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(fromVector);
  if (typeof value !== "object" || value === null) return value;
  return Object.fromEntries(
    Object.entries(value).map(([name, inner]) =>
      name.endsWith("Hex")
        ? [name.slice(0, -3), Buffer.from(String(inner), "hex")]
        : [name, fromVector(inner)],
    ),
  );
}

describe("generated codecs", () => {
  test("exist for every message", () => {
    expect(types.length).toBeGreaterThan(15);
    for (const type of types) expect([...codecs.keys()]).toContain(type.name);
  });

  test.each(protoVectors.map((vector) => [vector.message, vector.name, vector] as const))(
    "%s, %s: matches the bytes of libprotobuf",
    (message, _name, vector) => {
      const codec = codecs.get(message)!;
      const fields = fromVector(vector.fields);
      expect(encode(codec, fields).toString("hex")).toBe(vector.hex);
      const decoded = codec.decode(Buffer.from(vector.hex, "hex"));
      expect(encode(codec, decoded).toString("hex")).toBe(vector.hex);
      expect(decoded).toMatchObject(fields as object);
    },
  );

  test.each(types.map((type) => [type.name, type] as const))(
    "%s agrees with protobufjs's reflection on any message",
    (name, type) => {
      const codec = codecs.get(name)!;
      fc.assert(
        fc.property(messageArbitrary(type), (message) => {
          const theirs = type.encode(type.fromObject(message)).finish();
          expect(encode(codec, message)).toEqual(Buffer.from(theirs));
          expect(encode(codec, codec.decode(theirs))).toEqual(Buffer.from(theirs));
        }),
        { numRuns: 50 },
      );
    },
  );

  test("encoding an unsafe integer fails with the name of its field", () => {
    expect(statusOf(encodeBad({ Term: 2 ** 53 }))).toEqual([
      RpcStatus.INVALID_ARGUMENT,
      "raftRpcProctoc.AppendEntriesArgs.Term: 9007199254740992 is out of range; " +
        'to use all 64 bits, generate the code with "npx mprpc-raft gen --int64 bigint"',
    ]);
    expect(statusOf(encodeBad({ Entries: [{}, { LogIndex: 0.5 }] }))[1]).toContain(
      "AppendEntriesArgs.Entries[1].LogIndex: 0.5",
    );
    expect(statusOf(encodeBad({ LeaderId: 2 ** 31 }))[1]).toContain("AppendEntriesArgs.LeaderId");
  });

  test("decoding an unsafe integer fails instead of rounding it", () => {
    const tooLarge = protobuf.Writer.create()
      .uint32(8)
      .uint64(2 ** 53)
      .finish();
    const [status, message] = statusOf(() => proto.AppendEntriesArgsCodec.decode(tooLarge));
    expect(status).toBe(RpcStatus.INVALID_ARGUMENT);
    expect(message).toContain("field number 1");
    const largest = protobuf.Writer.create()
      .uint32(8)
      .uint64(2 ** 53 - 1)
      .finish();
    expect(proto.AppendEntriesArgsCodec.decode(largest).Term).toBe(Number.MAX_SAFE_INTEGER);
  });

  test("64-bit fields are numbers, even if they are missing", () => {
    expect(proto.AppendEntriesArgs.create().Term).toBe(0);
    expect(proto.AppendEntriesArgsCodec.decode(Buffer.of(0x08, 0x05)).Term).toBe(5);
    const negative = encode(proto.AppendEntriesReplyCodec, { UpdateNextIndex: -100 });
    expect(negative.length).toBe(11);
    expect(proto.AppendEntriesReplyCodec.decode(negative).UpdateNextIndex).toBe(-100);
  });

  test("malformed input is rejected and does not affect the next message", () => {
    fc.assert(
      fc.property(fc.uint8Array({ maxLength: 40 }), (garbage) => {
        expect(decodeOutcome(garbage)).toMatch(/^(decoded|RpcError)$/);
        expect(proto.AppendEntriesArgsCodec.decode(Buffer.of(0x08, 0x05)).Term).toBe(5);
      }),
    );
  });
});
