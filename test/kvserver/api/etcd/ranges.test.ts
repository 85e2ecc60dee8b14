import { expect, test } from "vitest";
import { KVDescriptor, MaintenanceDescriptor } from "../../../../kvserver/api/etcd/gen/services.js";
import { shareEtcdPorts } from "./etcdPorts.js";

const ports = shareEtcdPorts(1);

test("Hash returns the hash at the latest revision, even for an empty store", async () => {
  const caller = ports.callers[0]!;
  const hashBy = async (method: string): Promise<unknown> => {
    const outcome = await caller.call(MaintenanceDescriptor, method, {});
    return (outcome as { reply: { hash?: number } }).reply.hash;
  };
  const ofNothing = await hashBy("Hash");
  expect(ofNothing).toBeGreaterThan(0);
  await caller.call(KVDescriptor, "Put", { key: Buffer.from("hashed") });
  const hash = await hashBy("Hash");
  expect(hash).not.toBe(ofNothing);
  expect(hash).toBe(await hashBy("HashKV"));
});

test.each([0n, 5n])(
  "a range that spans multiple store replies is returned in full, with limit %d",
  async (limit) => {
    const value = Buffer.alloc(700_000, "v");
    for (let i = 0; i < 4; i++)
      await ports.callers[0]!.call(KVDescriptor, "Put", { key: Buffer.from(`large/${i}`), value });
    const range = { key: Buffer.from("large/"), range_end: Buffer.from("large0"), limit };
    const outcome = await ports.callers[0]!.call(KVDescriptor, "Range", range);
    expect(outcome).toHaveProperty("reply");
    const { kvs } = (outcome as { reply: { kvs: { key: string }[] } }).reply;
    expect(kvs.map(({ key }) => key)).toEqual(["large/0", "large/1", "large/2", "large/3"]);
  },
);
