import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { KeyValueMethods } from "../../../../proto/index.js";
import {
  endOfKeys,
  OperationKind,
  Outcome,
  Target,
  type KvOperation,
  type KvReply,
  type WriteRequest,
} from "../../../../proto/keyValue.js";
import { writeMethod, writeRequestCodec, type Init } from "../../../../proto/keyValueCodecs.js";
import type { ByteWriter } from "../../../../rpc/byteWriter.js";
import { bytes } from "../../../support/bytes.js";
import { InProcessCluster } from "../../../support/inProcessCluster.js";

const invalid = { code: "INVALID_ARGUMENT" };
const version1 = [{ settings: { commandCodec: "boost" }, why: "a cluster with C++ nodes" }];

describe.each(version1)("$why", ({ settings }) => {
  let cluster: InProcessCluster;
  const session = { clientId: bytes("client"), requestId: 1 };

  beforeAll(async () => {
    cluster = await InProcessCluster.start(3, settings);
  });
  afterAll(() => cluster.close());

  test("accepts single puts, appends and reads", async () => {
    const leader = await cluster.leader();
    const done = await cluster.write({ ...session, operations: [put("a", "1")] }, leader);
    expect(done).toMatchObject({ outcome: Outcome.ok, revision: 2, results: [] });
    const read = await cluster.read({ reads: [{ key: bytes("a") }] }, leader);
    expect(read.results[0]!.entries).toMatchObject([{ value: bytes("1"), modRevision: 2 }]);
  });

  test.each<[string, Init<KvOperation>[]]>([
    ["a deletion", [{ kind: OperationKind.delete, key: bytes("a") }]],
    ["a time to live", [put("a", "2", { ttlMs: 1000 })]],
    ["a lease", [put("a", "2", { lease: bytes("lease") })]],
    ["a request for the previous value", [put("a", "2", { previous: true })]],
    ["two operations", [put("a", "2"), put("b", "2")]],
  ])("rejects %s", async (_what, operations) => {
    const leader = await cluster.leader();
    const call = cluster.write({ ...session, requestId: 2, operations }, leader);
    await expect(call).rejects.toMatchObject({ code: "FAILED_PRECONDITION" });
  });
});

function put(key: string, value: string, more: Init<KvOperation> = {}): Init<KvOperation> {
  return { key: bytes(key), value: bytes(value), ...more };
}

describe.each([1, 3])("a cluster of %i", (size) => {
  let cluster: InProcessCluster;
  const clientId = bytes("client");
  let requests = 0;

  /** Sends a write in the session, with a new request ID on each call. */
  const write = (request: Init<WriteRequest>): Promise<KvReply> =>
    cluster.write({ clientId, requestId: ++requests, firstUnfinished: 1, ...request });

  beforeAll(async () => {
    cluster = await InProcessCluster.start(size);
    await cluster.call(KeyValueMethods.OpenSession, { client_id: clientId });
  });
  afterAll(() => cluster.close());

  test("executes a transaction atomically and returns its results", async () => {
    const first = await write({ operations: [put("a", "1"), put("b", "2")] });
    expect(first).toEqual({
      outcome: Outcome.ok,
      leader: 0,
      revision: first.revision,
      results: [],
    });
    const swap = {
      compares: [{ key: bytes("a"), target: Target.modRevision, number: first.revision }],
      operations: [
        put("a", "3", { previous: true }),
        { kind: OperationKind.delete, key: bytes("b") },
        { kind: OperationKind.read, read: { key: bytes("a"), end: bytes("c") } },
      ],
      otherwise: [{ kind: OperationKind.read, read: { key: bytes("a") } }],
    };
    const done = await write(swap);
    expect(done).toMatchObject({ outcome: Outcome.ok, revision: first.revision + 1 });
    expect(done.results).toMatchObject([
      { entries: [{ key: bytes("a"), value: bytes("1"), version: 1 }] },
      { entries: [], count: 1 },
      { entries: [{ key: bytes("a"), value: bytes("3"), version: 2 }] },
    ]);
    const second = await write(swap);
    expect(second).toMatchObject({ outcome: Outcome.comparedFalse, revision: done.revision });
    expect(second.results[0]!.entries).toMatchObject([{ value: bytes("3") }]);
  });

  test("returns the original result for a retry, even if the keys have since changed", async () => {
    const requestId = ++requests;
    const read = { kind: OperationKind.read, read: { key: bytes("count") } };
    const add = { kind: OperationKind.add, key: bytes("count"), number: 5 };
    const request = { requestId, operations: [add, read] };
    const first = await write(request);
    await write({ operations: [put("count", "100")] });
    expect(await write(request)).toEqual(first);
    expect(await cluster.get("count")).toBe("100");
  });

  test("rejects unknown fields, which newer nodes would otherwise apply from the log", async () => {
    const unknownKind = { kind: 99 as OperationKind, key: bytes("a") };
    await expect(write({ operations: [unknownKind] })).rejects.toMatchObject(invalid);
    const fromTheFuture = {
      ...writeMethod,
      request: {
        ...writeRequestCodec,
        encode(request: Init<WriteRequest>, writer: ByteWriter) {
          writeRequestCodec.encode(request, writer);
          writer.uint32(127 * 8).uint32(1);
        },
      },
    };
    const request = { clientId, requestId: ++requests, operations: [put("a", "future")] };
    await expect(cluster.call(fromTheFuture, request)).rejects.toMatchObject(invalid);
    expect(await cluster.get("a")).not.toBe("future");
  });

  test("compacts as part of a transaction, which fails as a whole if it is too late", async () => {
    const { revision } = await write({ operations: [put("a", "1")] });
    const compact = { kind: OperationKind.compact, number: revision };
    const first = await write({ operations: [put("a", "2"), compact] });
    const second = await write({ operations: [put("a", "3"), compact] });
    expect([first.outcome, second.outcome]).toEqual([Outcome.ok, Outcome.compacted]);
    expect(await cluster.get("a")).toBe("2");
  });

  const lease = bytes("lease");
  const remove = { kind: OperationKind.delete, key: bytes("b"), end: endOfKeys };
  const grant = { kind: OperationKind.grant, lease, ttlMs: 60_000 };
  const revoke = { kind: OperationKind.revoke, lease };
  test.each<[string, readonly Init<KvOperation>[], string | undefined]>([
    ["a key", [put("b", "1"), put("a", "2"), put("b", "3")], "3"],
    ["a key, then its range", [put("b", "1"), remove], undefined],
    ["a range, then its key", [remove, put("b", "1")], "1"],
    ["a lease", [grant, put("b", "2", { lease }), revoke], undefined],
  ])("runs several writes to %s in order", async (_what, operations, value) => {
    expect(await write({ operations })).toMatchObject({ outcome: Outcome.ok });
    expect(await cluster.get("b")).toBe(value);
  });

  test("validates nested operations, also in the branch that is not taken", async () => {
    const txn = { otherwise: [{ kind: OperationKind.read }] };
    await expect(write({ operations: [{ kind: OperationKind.txn, txn }] })).rejects.toThrow(
      "operations[0]: otherwise[0]: READ requires read",
    );
  });
});
