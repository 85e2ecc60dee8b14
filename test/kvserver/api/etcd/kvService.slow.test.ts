import { describe, expect, onTestFinished, test, vi } from "vitest";
import { toPromise } from "../../../../cluster/requestError.js";
import { toLeaseId } from "../../../../kvserver/api/etcd/convert.js";
import type { etcdserverpb } from "../../../../kvserver/api/etcd/gen/messages.js";
import {
  KVDescriptor,
  KVMethods,
  LeaseDescriptor,
} from "../../../../kvserver/api/etcd/gen/services.js";
import { toTxn } from "../../../../kvserver/api/etcd/requests.js";
import { WalPersister } from "../../../../raft/persister/walPersister.js";
import { MprpcController } from "../../../../rpc/mprpcController.js";
import { bytes } from "../../../support/bytes.js";
import { waitTimeoutMs } from "../../../support/eventually.js";
import { closeAfterTest, startNodes } from "../../../support/fixtures.js";
import { Caller, createEncoder, type Outcome } from "./caller.js";
import { shareEtcdPorts } from "./etcdPorts.js";

const times = <T>(length: number, create: (n: number) => T): T[] =>
  Array.from({ length }, (_, n) => create(n));
const put = (key: string) => ({ request_put: { key: bytes(key) } });
const remove = (key: string, end = "") => ({
  request_delete_range: { key: bytes(key), range_end: bytes(end) },
});
const nest = (success: object[], failure: object[] = []) => ({ request_txn: { success, failure } });

const createTree = (width: number, createLeaf: () => object) =>
  nest(times(width, () => nest(times(40, createLeaf))));

interface Reply {
  readonly header: { readonly revision: number };
  readonly responses: { readonly response_range: { readonly kvs: Entries } }[];
  readonly prev_kvs: Entries;
  readonly keys?: string[];
}
type Entries = readonly { readonly value?: string }[];
const getSizes = (entries: Entries) => entries.map((entry) => entry.value?.length ?? 0);

function getReply(outcome: Outcome): Reply {
  if (!("reply" in outcome)) throw new Error(outcome.text);
  return outcome.reply as Reply;
}

describe("at a follower", () => {
  /** Node 0 is the leader. */
  const ports = shareEtcdPorts(3, { requestTimeoutMs: waitTimeoutMs });
  const call: Caller["call"] = (...request) => ports.callers[1]!.call(...request);
  const listKeys = async () =>
    getReply(await call(LeaseDescriptor, "LeaseTimeToLive", { ID: 1n, keys: true }));
  const getLastIndex = (): number => ports.cluster.node(0).raft.status().lastLogIndex;

  test("a nested transaction with a false comparison is one log entry", async () => {
    const key = bytes("hot");
    const request_txn = { compare: [{ key, version: 99n }], failure: [put("hot")] };
    const start = vi.spyOn(ports.cluster.node(0).raft, "start");
    onTestFinished(() => start.mockRestore());
    const all = times(10, () => call(KVDescriptor, "Txn", { success: [{ request_txn }] }));
    for (const outcome of await Promise.all(all))
      expect(outcome).toHaveProperty("reply.responses.0.response_txn.responses.0.response_put");
    const writes = start.mock.calls.filter(([command]) => Buffer.from(command).includes("hot"));
    expect(writes).toHaveLength(10);
  });

  test("one branch may have all operations of a transaction", async () => {
    const success = times(8192, (n) => put(`many/${n}`));
    expect(getReply(await call(KVDescriptor, "Txn", { success })).responses).toHaveLength(8192);
    expect(await call(KVDescriptor, "Txn", { success, failure: [put("a")] })).toEqual({
      status: 3,
      text: "etcdserver: too many operations in txn request",
    });
  });

  test("writes return results that are larger than a request or a Clerk's reply", async () => {
    const value = Buffer.alloc(1024 * 1024, "v");
    await Promise.all(
      times(20, (n) => call(KVDescriptor, "Put", { key: bytes(`big/${n}`), value })),
    );
    const range = { key: bytes("big/"), range_end: bytes("big0") };
    const sizes = [...times(20, () => value.length), 0];

    const txn = await call(KVDescriptor, "Txn", {
      success: [put("big/x"), { request_range: range }],
    });
    const { responses } = getReply(txn);
    expect(getSizes(responses[1]!.response_range.kvs)).toEqual(sizes);
    const deletion = await call(KVDescriptor, "DeleteRange", { ...range, prev_kv: true });
    expect(getSizes(getReply(deletion).prev_kvs)).toEqual(sizes);
  });

  test("the keys of a lease are listed as of one revision while they move to another lease", async () => {
    const [batches, batchKeys] = [8, 120];
    const attach = (batch: number, lease: bigint): Promise<Outcome> => {
      const success = times(batchKeys, (n) => ({
        request_put: { key: bytes(`${n}/${batch}`), lease },
      }));
      return call(KVDescriptor, "Txn", { success });
    };
    for (const ID of [1n, 2n]) await call(LeaseDescriptor, "LeaseGrant", { ID, TTL: 1000n });
    await Promise.all(times(batches, (batch) => attach(batch, 1n)));
    const { header, keys: all } = await listKeys();
    expect(new Set(all).size).toBe(batches * batchKeys);
    for (let batch = 0; batch < batches; batch++) {
      const [, ...lists] = await Promise.all([attach(batch, 2n), listKeys(), listKeys()]);
      for (const { header: now, keys = [] } of lists)
        expect(keys).toHaveLength((batches - (now.revision - header.revision)) * batchKeys);
    }
  });

  test("the renewals that wait in one stream share log entries, and are answered in order", async () => {
    await call(LeaseDescriptor, "LeaseGrant", { ID: 3n, TTL: 1000n });
    const renewals = ports.callers[1]!.stream(LeaseDescriptor, "LeaseKeepAlive");
    const ids = times(200, (n) => (n % 2 === 0 ? 3 : 100 + n));
    const before = getLastIndex();
    for (const id of ids) renewals.send({ ID: BigInt(id) });
    renewals.end();
    for (const ID of ids)
      expect(await renewals.next()).toEqual({
        header: expect.anything(),
        ID,
        ...(ID === 3 && { TTL: 1000 }),
      });
    expect(getLastIndex() - before).toBeLessThan(ids.length);
  });

  test("a follower passes the renewals of a tick to the leader in one call", async () => {
    await call(LeaseDescriptor, "LeaseGrant", { ID: 4n, TTL: 400n });
    await call(LeaseDescriptor, "LeaseGrant", { ID: 5n, TTL: 500n });
    const { cluster } = ports;
    const { store, forwarding } = cluster.node((await cluster.leader()) === 0 ? 1 : 0).server;
    const callLeader = vi.spyOn(forwarding, "callLeader");
    onTestFinished(() => callLeader.mockRestore());
    const renew = (...ids: bigint[]) => {
      const request = { leases: ids.map(toLeaseId), queryOnly: false };
      return toPromise((done) => store.keepAlive(request, new MprpcController(), {}, done));
    };
    const lifetimes = await Promise.all([renew(4n), renew(6n, 5n), renew(4n)]);
    expect(lifetimes).toEqual([[400_000], [0, 500_000], [400_000]]);
    expect(callLeader).toHaveBeenCalledTimes(1);
  });

  test("a lease that cannot be renewed for a whole second is not reported as expired", async () => {
    // The reply of a leader whose disk is nearly full.
    const keepAlive = vi
      .spyOn(ports.cluster.node(1).server.store, "keepAlive")
      .mockImplementation((_request, _controller, _options, done) => done([400]));
    onTestFinished(() => keepAlive.mockRestore());
    const renewals = ports.callers[1]!.stream(LeaseDescriptor, "LeaseKeepAlive");
    renewals.send({ ID: 3n });
    await expect(renewals.next()).rejects.toThrow("request timed out");
  });

  test("a serializable range or transaction is answered after a restart without a quorum", async () => {
    const key = bytes("kept");
    await call(KVDescriptor, "Put", { key, value: key });
    await ports.cluster.stopAll();
    await ports.cluster.start(1);
    const caller = closeAfterTest(new Caller(ports.cluster.etcdAddresses[1]!));
    const request_range = { key, serializable: true };
    const range = await caller.call(KVDescriptor, "Range", request_range);
    expect(range).toHaveProperty("reply.kvs.0.value", "kept");
    const txn = await caller.call(KVDescriptor, "Txn", { success: [{ request_range }] });
    expect(txn).toHaveProperty("reply.responses.0.response_range.count", 1);
  });
});

test("a put times out while the disk hangs", async () => {
  const cluster = await startNodes(1, { requestTimeoutMs: 200 }, { etcd: true });
  const caller = closeAfterTest(new Caller(cluster.etcdAddresses[0]!));
  const save = vi.spyOn(WalPersister.prototype, "save").mockReturnValue();
  onTestFinished(() => save.mockRestore());
  expect(await caller.call(KVDescriptor, "Put", { key: bytes("key") })).toEqual({
    status: 14,
    text: "etcdserver: request timed out",
  });
});

function validate(success: object[]): void {
  const request = KVMethods.Txn.request.decode(createEncoder(KVMethods.Txn)({ success }));
  toTxn(request as etcdserverpb.TxnRequest);
}

describe("the validation of a transaction", () => {
  test.each([
    [[put("a"), put("a")]],
    [[put("b"), remove("a", "c")]],
    [[put("a"), nest([], [nest([remove("a")])])]],
    [[nest([put("a")]), nest([], [put("a")])]],
    [[nest([remove("a", "c")]), nest([put("b")])]],
  ])("rejects writes that overlap (%#)", (operations) => {
    expect(() => validate(operations)).toThrow("duplicate key given in txn request");
  });

  test.each([
    [[remove("a"), remove("a"), put("a\0")]],
    [[put("c"), remove("a", "c")]],
    [[nest([put("a")], [put("a")])]],
    [[nest([put("a")]), nest([remove("a")])]],
  ])("accepts what etcd accepts (%#)", (operations) => {
    expect(() => validate(operations)).not.toThrow();
  });

  test("limits the depth", () => {
    const nestDeeply = (depth: number): object[] =>
      depth === 0 ? [] : [nest(nestDeeply(depth - 1))];
    expect(() => validate(nestDeeply(32))).not.toThrow();
    expect(() => validate(nestDeeply(33))).toThrow("too many operations in txn request");
  });

  test("limits the total number of operations, however they are nested", () => {
    let count = 0;
    const createTrees = (width: number) =>
      times(4, (n) => createTree(width, () => (n < 2 ? remove("a") : put(`k${count++}`))));
    expect(() => validate(createTrees(48))).not.toThrow();
    expect(() => validate(createTrees(52))).toThrow("too many operations in txn request");
  });
});
