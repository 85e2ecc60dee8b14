import { expect, test } from "vitest";
import {
  ElectionDescriptor,
  LeaseDescriptor,
  LockDescriptor,
} from "../../../kvserver/etcd/gen/services.js";
import type { Outcome } from "./caller.js";
import { shareEtcdPorts } from "./etcdPorts.js";

const ports = shareEtcdPorts(1);

test.each([
  ["Campaign", ElectionDescriptor, "election: not leader"],
  ["Lock", LockDescriptor, "mutex: session is expired"],
] as const)(
  "%s fails if the client's lease expires while it waits",
  async (method, service, text) => {
    const end = (ID: bigint): Promise<unknown> =>
      ports.callers[0]!.call(LeaseDescriptor, "LeaseRevoke", { ID });
    for (const ID of [1n, 2n])
      await ports.callers[0]!.call(LeaseDescriptor, "LeaseGrant", { ID, TTL: 100n });
    const name = Buffer.from(method);
    expect(await ports.callers[0]!.call(service, method, { name, lease: 1n })).toHaveProperty(
      "reply",
    );
    const second = ports.callers[0]!.call(service, method, { name, lease: 2n });
    await ports.callers[0]!.untilThere(`${method}/2`);
    await end(2n);
    await end(1n);
    expect(await second).toEqual({ status: 2, text });
  },
);

test("Resign elects the next candidate, unless the revision is wrong", async () => {
  const caller = ports.callers[0]!;
  const name = Buffer.from("boss");
  const campaign = async (lease: bigint, value: string): Promise<Outcome> => {
    await caller.call(LeaseDescriptor, "LeaseGrant", { ID: lease, TTL: 1000n });
    return caller.call(ElectionDescriptor, "Campaign", { name, lease, value: Buffer.from(value) });
  };
  const isLeader = (): Promise<Outcome> => caller.call(ElectionDescriptor, "Leader", { name });
  const won = (await campaign(3n, "first")) as { reply: { leader: { key: string; rev: number } } };
  const second = campaign(4n, "second");
  await caller.untilThere("boss/4");
  const { key, rev } = won.reply.leader;
  const leader = { name, key: Buffer.from(key), rev: BigInt(rev), lease: 3n };
  await caller.call(ElectionDescriptor, "Resign", { leader: { ...leader, rev: leader.rev - 1n } });
  expect(await isLeader()).toHaveProperty("reply.kv.value", "first");
  await caller.call(ElectionDescriptor, "Resign", { leader });
  expect(await isLeader()).toHaveProperty("reply.kv.value", "second");
  expect(await second).toHaveProperty("reply.leader.key", "boss/4");
});
