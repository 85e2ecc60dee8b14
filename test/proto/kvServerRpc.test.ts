import fc from "fast-check";
import protobuf from "protobufjs";
import { describe, expect, test } from "vitest";
import { kvServerRpcMethods } from "../../proto/index.js";
import { encode } from "../support/encoding.js";
import { kvServerRpcMethods as reference } from "../support/kvServerRpc.js";

describe.each([
  ["Get", 3],
  ["PutAppend", 5],
] as const)("a %s request", (name, idField) => {
  const codec = kvServerRpcMethods[name].request;

  test("has the same bytes as with mprpc-raft gen, and a numeric RequestId", () => {
    const fields = {
      Key: fc.uint8Array(),
      ClientId: fc.uint8Array(),
      RequestId: fc.maxSafeInteger(),
    };
    fc.assert(
      fc.property(fc.record(fields, { requiredKeys: [] }), (message) => {
        const bytes = encode(codec, message);
        expect(bytes).toEqual(encode(reference[name].request, message));
        expect(codec.decode(bytes).RequestId).toBe(message.RequestId ?? 0);
      }),
    );
  });

  test("has empty bytes in absent fields", () => {
    expect(codec.decode(new Uint8Array(0)).Key).toEqual(Buffer.alloc(0));
  });

  test("is rejected if its RequestId would be rounded", () => {
    const bytes = protobuf.Writer.create()
      .uint32(idField << 3)
      .int64("9007199254740993")
      .finish();
    expect(() => codec.decode(bytes)).toThrow(/RequestId.*9007199254740993/);
    for (const RequestId of [1.5, 2 ** 53])
      expect(() => encode(codec, { RequestId })).toThrow("RequestId");
  });
});
