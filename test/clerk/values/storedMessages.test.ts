/** Generated protobuf messages as JSON values. */

import { beforeAll, expect, test, vi } from "vitest";
import { z } from "zod";
import { json } from "../../../clerk/index.js";
import { Queue } from "../../../clerk/recipes/index.js";
import { lenientJson } from "../../../clerk/values/codecs.js";
import { Protos, type AnyMessage, type MessageClass } from "../../rpc/gen/support.js";
import { withStore } from "../fakeCluster.js";

const protos = new Protos("storedMessages");
let Order: MessageClass;
let order: AnyMessage & { toJSON(): unknown };

beforeAll(async () => {
  protos.write({ "order.proto": 'syntax = "proto3"; message Order { int64 cents = 1; }' });
  await protos.generate("gen", protos.path("order.proto"));
  Order = (await protos.import("gen", "messages"))["Order"] as MessageClass;
  order = Order.decode(Order.encode({ cents: 500 }).finish()) as typeof order;
});

test.each<[string, () => unknown]>([
  ["value", () => order],
  ["value", () => Order.create({})],
  ['property "order"', () => ({ order })],
  ['property "1"', () => ({ toJSON: () => [null, order] })],
])("without a schema, a message is rejected as %s (%#)", (name, create) =>
  withStore(async ({ clerk, model }) => {
    const [values, value] = [clerk.json(""), create()];
    for (const write of [
      () => values.put("a", value),
      () => values.update("a", () => value),
      () => values.transact((tx) => void tx.put("a", value)),
      () => new Queue(clerk, "jobs").enqueue(value),
    ])
      await expect(write()).rejects.toMatchObject({
        code: "INVALID_ARGUMENT",
        message: expect.stringMatching(`${name} is the protobuf message Order.*withCodec`),
      });
    expect(model.data).toEqual({});
  }),
);

test("another copy of the package rejects it too", async () => {
  vi.resetModules();
  const copy = await import("../../../clerk/values/codecs.js");
  expect(copy.json).not.toBe(json);
  expect(() => copy.json().encode(order)).toThrow("protobuf message");
});

test("a copy of its fields and an explicit conversion are accepted", () => {
  expect(json().encode({ cents: order["cents"] })).toBe('{"cents":500}');
  expect(json().encode(order.toJSON())).toBe('{"cents":"500"}');
  expect(json().encode({ toJSON: () => order.toJSON() })).toBe('{"cents":"500"}');
  expect(json().encode({ toJSON: () => JSON.stringify(order).length })).toBe("15");
});

test("a schema and a session accept it", () => {
  expect(json(z.object({ cents: z.coerce.number() })).encode(order as never)).toBe('{"cents":500}');
  expect(lenientJson().encode({ order })).toBe('{"order":{"cents":"500"}}');
});
