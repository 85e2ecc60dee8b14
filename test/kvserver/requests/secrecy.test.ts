import * as fc from "fast-check";
import { afterEach, beforeEach, expect, test } from "vitest";
import {
  endOfKeys,
  OperationKind,
  Relation,
  Target,
  type ReadRequest,
  type WriteRequest,
} from "../../../proto/keyValue.js";
import { keepAliveMethod, type Init } from "../../../proto/keyValueCodecs.js";
import type { CallOrigin } from "../../../rpc/mprpcController.js";
import { bytes } from "../../support/bytes.js";
import { getSampleSize } from "../../support/thorough.js";
import { SecuredServer } from "./securedServer.js";

/** Two stores that differ only under `b/`, each with a client that may read and write `a/`. */
const stores: { readonly store: SecuredServer; readonly reader: CallOrigin }[] = [];
const lease = bytes("lease");
const entry = (key: string, value: string) => ({ key: bytes(key), value: bytes(value) });

beforeEach(async () => {
  for (const secret of ["1", "a much longer value"]) {
    const store = await SecuredServer.start();
    const grants = [{ prefix: bytes("a/"), read: true, write: true }];
    await store.change({ set_role: { name: "a", grants } });
    const reader = await store.user("reader", { roles: ["a"] });
    const root = await store.user("root", { admin: true });
    const grant = { kind: OperationKind.grant, lease, ttlMs: 600_000 };
    await store.write({ operations: [grant, { ...entry("b/1", secret), lease }] }, root);
    await store.write({ operations: [entry("a/1", "1")] }, root);
    // The number of keys differs, too.
    await store.write({ operations: [entry(`b/${secret.length > 1 ? 3 : 2}`, secret)] }, root);
    stores.push({ store, reader });
  }
});

afterEach(async () => {
  for (const { store } of stores.splice(0)) await store.stop();
});

const own = ["a/", "a/1", "a/2"].map(bytes);
const others = ["", "a", "a0", "b/", "b/1", "b/2", "c"].map(bytes);
const anyKey = fc.oneof(
  { weight: 3, arbitrary: fc.constantFrom(...own) },
  fc.constantFrom(...others),
);
const anyEnd = fc.constantFrom(new Uint8Array(0), bytes("a/2"), bytes("a0"));
const anyRange = fc.record({
  key: anyKey,
  end: fc.oneof({ weight: 3, arbitrary: anyEnd }, fc.constantFrom(endOfKeys, ...others)),
});
const anyFlag = fc.boolean();
const anyNumber = fc.nat({ max: 8 });
const anyRead = fc
  .tuple(
    anyRange,
    fc.record({ limit: anyNumber, reverse: anyFlag, keysOnly: anyFlag, countOnly: anyFlag }),
  )
  .map(([range, options]) => ({ ...range, ...options }));
const anyValue = fc.constantFrom("", "1", "a much longer value").map(bytes);
const anyCompare = fc
  .tuple(
    anyRange,
    fc.record({
      target: fc.constantFrom(...Object.values(Target)),
      relation: fc.constantFrom(...Object.values(Relation)),
      number: anyNumber,
      value: anyValue,
    }),
  )
  .map(([range, compare]) => ({ ...range, ...compare }));
const { append, add, delete: remove, read, revoke } = OperationKind;
const anyOperation = fc.oneof(
  fc.record({
    kind: fc.constant(OperationKind.put),
    key: anyKey,
    value: anyValue,
    previous: anyFlag,
  }),
  fc.record({
    kind: fc.constant(OperationKind.put),
    key: anyKey,
    keepValue: fc.constant(true),
    lease: fc.constant(lease),
  }),
  fc.record({ kind: fc.constant(append), key: anyKey, value: anyValue }),
  fc.record({ kind: fc.constant(add), key: anyKey, number: anyNumber }),
  anyRange.map((range) => ({ ...range, kind: remove, previous: true })),
  anyRead.map((range) => ({ kind: read, read: range })),
  fc.constant({ kind: revoke, lease }),
);
const anyOperations = fc.array(anyOperation, { maxLength: 3 });
type Call =
  | { readonly write: Init<WriteRequest> }
  | { readonly read: Init<ReadRequest> }
  | { readonly renew: true };
const anyCall: fc.Arbitrary<Call> = fc.oneof(
  fc
    .record({
      compares: fc.array(anyCompare, { maxLength: 2 }),
      operations: anyOperations,
      otherwise: anyOperations,
    })
    .map((write) => ({ write })),
  fc
    .record({
      reads: fc.array(anyRead, { minLength: 1, maxLength: 2 }),
      revision: anyNumber,
      stale: anyFlag,
      anyNode: anyFlag,
    })
    .map((request) => ({ read: request })),
  fc.constant({ renew: true as const }),
);

test("no response depends on keys that the client may not read", async () => {
  let responses = 0;
  await fc.assert(
    fc.asyncProperty(anyCall, async (call) => {
      const [first, second] = await Promise.all(
        stores.map(({ store, reader }) => {
          if ("write" in call) return store.write(call.write, reader);
          if ("read" in call) return store.read(call.read, reader);
          return store.call(keepAliveMethod, { leases: [lease] }, reader);
        }),
      );
      expect(first).toEqual(second);
      if (first!.status === "OK") responses++;
    }),
    { numRuns: getSampleSize(3_000) },
  );
  expect(responses).toBeGreaterThan(100);
});
