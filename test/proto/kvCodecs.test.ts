import fc from "fast-check";
import { describe, expect, test } from "vitest";
import {
  GetArgsCodec,
  GetReplyCodec,
  PutAppendArgsCodec,
  PutAppendReplyCodec,
} from "../../proto/index.js";
import {
  getArgsCodec,
  getReplyCodec,
  putAppendArgsCodec,
  putAppendReplyCodec,
} from "../../proto/kvCodecs.js";
import { writes } from "../../proto/operations.js";
import type { Codec } from "../../rpc/index.js";
import { rpcLimits } from "../../rpc/options.js";
import { decodePart } from "../../rpc/api/service.js";
import { encode, getDecodeError } from "../support/encoding.js";

const word = fc.constantFrom("", "OK", "O", "OKAY", "ErrNoKey", "Put", "Append", "Pus");
const bytes = fc.oneof(
  fc.uint8Array({ maxLength: 40 }),
  word.map((text) => new TextEncoder().encode(text)),
  fc.constant(new Uint8Array(rpcLimits.minZeroCopyBytes).fill(7)),
);
const int64 = fc.oneof(fc.nat(300), fc.maxSafeInteger());
const int32 = fc.integer();

const messages = {
  PutAppendArgs: {
    ours: putAppendArgsCodec,
    generated: PutAppendArgsCodec,
    fields: {
      Key: bytes,
      Value: bytes,
      Op: bytes,
      ClientId: bytes,
      RequestId: int64,
      FirstUnfinished: int64,
    },
  },
  PutAppendReply: {
    ours: putAppendReplyCodec,
    generated: PutAppendReplyCodec,
    fields: { Err: bytes, LeaderHint: int32 },
  },
  GetArgs: {
    ours: getArgsCodec,
    generated: GetArgsCodec,
    fields: { Key: bytes, ClientId: bytes, RequestId: int64 },
  },
  GetReply: {
    ours: getReplyCodec,
    generated: GetReplyCodec,
    fields: { Err: bytes, Value: bytes, LeaderHint: int32 },
  },
};

/** Returns all field values, with defaults for missing fields. */
function plain(message: object, fields: readonly string[]): unknown[] {
  return fields.map((name): unknown => {
    const value: unknown = Reflect.get(message, name);
    return value instanceof Uint8Array ? Buffer.from(value).toString("latin1") : value;
  });
}

describe.each(Object.entries(messages))("%s", (name, { fields, ...codecs }) => {
  const ours: Codec<object> = codecs.ours;
  const generated: Codec<object> = codecs.generated;
  const names = Object.keys(fields);
  const arbitraries: Record<string, fc.Arbitrary<unknown>> = fields;
  const anyMessage = fc.record(arbitraries, {
    requiredKeys: [],
  });

  test("round-trips between this codec and the generated one, in both directions", () => {
    fc.assert(
      fc.property(anyMessage, fc.boolean(), (message, borrows) => {
        const written = encode(ours, message, borrows);
        const theirs = encode(generated, message);
        const meant = plain(generated.decode(theirs), names);
        expect(plain(generated.decode(written), names)).toEqual(meant);
        expect(plain(ours.decode(written), names)).toEqual(meant);
        expect(plain(ours.decode(theirs), names)).toEqual(meant);
      }),
    );
  });

  test("can be read from the middle of a chunk and with unknown fields", () => {
    const unknown = Buffer.from("f80701fa0702abcd", "hex");
    fc.assert(
      fc.property(anyMessage, (message) => {
        const whole = Buffer.concat([encode(ours, message), unknown]);
        const chunk = Buffer.concat([Buffer.from([8, 1]), whole, Buffer.from([255])]);
        const read = decodePart(ours, chunk, 2, chunk.length - 1);
        expect(plain(read, names)).toEqual(plain(generated.decode(whole), names));
      }),
    );
  });

  test("accepts all input that the generated codec accepts, and names the message type in errors", () => {
    fc.assert(
      fc.property(anyMessage, fc.nat(), fc.nat(255), (message, place, byte) => {
        const garbage = encode(ours, message);
        if (garbage.length > 0) garbage[place % garbage.length] = byte;
        const rejected = getDecodeError(ours, garbage);
        expect(rejected === null || rejected.startsWith(`${name}: `)).toBe(true);
        // The generated codec is stricter: it also rejects fields with the wrong wire type.
        expect(rejected !== null && getDecodeError(generated, garbage) === null).toBe(false);
      }),
    );
  });
});

function decoded(op: string): Uint8Array | undefined {
  return putAppendArgsCodec.decode(encode(putAppendArgsCodec, { Op: Buffer.from(op) })).Op;
}

test("decoded Op values are interned", () => {
  expect(decoded("Put")).toBe(writes.Put);
  expect(decoded("Append")).toBe(writes.Append);
  expect(Buffer.from(decoded("Puts")!).toString()).toBe("Puts");
});

test("rejects a value that is not a byte array, and names the message type", () => {
  expect(() => encode(putAppendArgsCodec, { Key: "text" } as never)).toThrow(
    "PutAppendArgs: not a Uint8Array",
  );
});
