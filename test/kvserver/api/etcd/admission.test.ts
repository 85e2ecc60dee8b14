import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { KVDescriptor } from "../../../../kvserver/api/etcd/gen/services.js";
import { MiB } from "../../../../lib/bytes.js";
import { Access_Stub } from "../../../../proto/index.js";
import { MprpcController, RpcStatus } from "../../../../rpc/index.js";
import { HealthMethods } from "../../../../rpc/services/gen/services.js";
import { InProcessCluster } from "../../../support/inProcessCluster.js";
import { Caller } from "./caller.js";

let cluster: InProcessCluster;

beforeAll(async () => {
  cluster = await InProcessCluster.start(1, {}, { etcd: true });
  await new Access_Stub(cluster.connect(0)).Change({
    set_user: { name: "root", admin: true },
    add_secret: { user: "root", id: Buffer.alloc(16, 1), password: "a long secret" },
  });
});

afterAll(() => cluster.close());

function connect(): Caller {
  const caller = new Caller(cluster.etcdAddresses[0]!);
  onTestFinished(() => caller.close());
  return caller;
}

/** Returns a transaction with 32 ** `depth` operations. */
function nest(depth: number, operation: object): object {
  const inner = depth === 1 ? operation : { request_txn: nest(depth - 1, operation) };
  return { success: Array.from({ length: 32 }, () => inner) };
}

const key = Buffer.from("a");
const hugeTxn = {
  success: [
    { request_txn: nest(3, { request_delete_range: { key } }) },
    { request_txn: nest(3, { request_put: { key: Buffer.from("k12345") } }) },
  ],
};
const largeRange = { key: Buffer.alloc(3000, 1), range_end: Buffer.alloc(3000, 2) };

test("an unauthenticated client's huge transaction is rejected before it is decoded", async () => {
  const anonymous = { status: RpcStatus.INVALID_ARGUMENT, text: "etcdserver: user name is empty" };
  expect(await connect().call(KVDescriptor, "Txn", hugeTxn)).toEqual(anonymous);
});

test("a client with an invalid token is told to log in again, and can do so on the same connection", async () => {
  const caller = connect();
  caller.token = "expired";
  const invalid = { status: RpcStatus.UNAUTHENTICATED, text: "etcdserver: invalid auth token" };
  expect(await caller.call(KVDescriptor, "Range", largeRange)).toEqual(invalid);
  await caller.login("root", "a long secret");
  expect(await caller.call(KVDescriptor, "Range", largeRange)).toHaveProperty("reply");
});

test("decoding is bounded for a user too", async () => {
  const caller = connect();
  await caller.login("root", "a long secret");
  const wide = { compare: Array.from({ length: 200_000 }, () => ({})) };
  expect(await caller.call(KVDescriptor, "Txn", wide)).toMatchObject({
    text: expect.stringContaining("maxRequestFields"),
  });
});

test("unauthenticated health watches are served only if they are small and few", async () => {
  const channel = cluster.connect(0);
  const watch = (service: string): Promise<RpcStatus> =>
    new Promise((resolve) => {
      const controller = new MprpcController();
      const end = (): void => resolve(controller.status);
      channel.callStream(
        HealthMethods.Watch,
        controller,
        { service },
        { onMessage: end, onEnd: end },
      );
    });
  expect(await watch("x".repeat(MiB))).toBe(RpcStatus.UNAUTHENTICATED);
  const statuses = await Promise.all(Array.from({ length: 100 }, () => watch("")));
  expect(statuses.filter((status) => status === RpcStatus.OK)).toHaveLength(16);
});
