/** Large messages are translated piecewise. These tests compare that with protobufjs, which does it in one step. */

import fc from "fast-check";
import protojson from "protobufjs/ext/protojson.js";
import { expect, test } from "vitest";
import { KVDescriptor } from "../../../kvserver/api/etcd/gen/services.js";
import { runToEnd } from "../../../lib/scheduler.js";
import { encodeFromJson, findMessageTypes } from "../../../rpc/http/protoJson.js";
import { bytesPerStep } from "../../../rpc/protobuf/json.js";
import { toJsonInSteps } from "../../../rpc/protobuf/wireToJson.js";

const type = findMessageTypes(KVDescriptor, "Txn", "declared")!.request;
const padding = " ".repeat(bytesPerStep);
const key = fc.constantFrom("", "YQ==", "-_8", "A".repeat(2 * bytesPerStep), null);
const optional = { requiredKeys: [] };
const { txn } = fc.letrec((tie) => ({
  txn: fc.record(
    {
      compare: fc.array(
        fc.record({ key, target: fc.constantFrom("MOD", 1, "?"), value: key }, optional),
      ),
      success: fc.array(tie("operation"), { maxLength: 3 }),
      unknown: fc.jsonValue({ maxDepth: 1 }),
    },
    optional,
  ),
  operation: fc.oneof(
    { maxDepth: 3 },
    fc.record({ request_put: fc.record({ key, lease: fc.constant("-1") }, optional) }),
    fc.record({ requestRange: fc.record({ rangeEnd: key, keys_only: fc.boolean() }, optional) }),
    fc.record({ request_txn: tie("txn") }),
  ),
}));

test("both directions agree with protobufjs", () => {
  fc.assert(
    fc.property(txn, fc.integer({ min: 7, max: 5000 }), (json, partBytes) => {
      const message = protojson.fromJson(type, json, { ignoreUnknownFields: true });
      const expected = protojson.toJson(type, message);
      const bytes = runToEnd(encodeFromJson(type, JSON.stringify(json) + padding, true));
      expect(protojson.toJson(type, type.decode(bytes))).toEqual(expected);

      const parts = [];
      for (let at = 0; at < bytes.length; at += partBytes)
        parts.push(bytes.subarray(at, at + partBytes));
      const text = [...toJsonInSteps(type, parts)].join("");
      expect(JSON.parse(text)).toEqual(expected);
    }),
    { numRuns: 40 },
  );
});

test.each([
  ['{"success":{}}', "expected array"],
  ['{"success":[null]}', "expected object"],
  ['{"success":[{"request_put":[]}]}', "expected object"],
  ['{"success":[{"request_put":{},"request_range":{}}]}', "multiple values for oneof"],
  ['{"compare":[{"range_end":"","rangeEnd":""}]}', "duplicate field"],
  ['{"compare":[{"key":"a b"}]}', "base64"],
  ['{"compare":[{"key":1}]}', "base64"],
])("a large message with %s is rejected", (text, problem) => {
  expect(() => runToEnd(encodeFromJson(type, text + padding, true))).toThrow(problem);
});

test("a message with many fields takes many steps", () => {
  const success = Array.from({ length: 2000 }, () => ({ request_put: { key: "YQ==" } }));
  const steps = [...encodeFromJson(type, JSON.stringify({ success }), true)];
  expect(steps.length).toBeGreaterThan(50);
});
