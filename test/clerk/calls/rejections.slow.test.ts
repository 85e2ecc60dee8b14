/** A rejected write neither delays the others nor hides a recorded outcome, at the leader or through a follower. */

import { randomBytes } from "node:crypto";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { Clerk, type ClerkError } from "../../../clerk/index.js";
import { RaftServerRpcUtil } from "../../../clerk/raftServerRpcUtil.js";
import { MiB } from "../../../lib/bytes.js";
import { nodeFs } from "../../../lib/files/nodeFs.js";
import { KeyValueMethods } from "../../../proto/index.js";
import { OperationKind, Outcome } from "../../../proto/keyValue.js";
import { writeBatchMethod, writeMethod } from "../../../proto/keyValueCodecs.js";
import { callUnary } from "../../../rpc/stub.js";
import { addUser, changeAccess, startSecured } from "../../support/access.js";
import { bytes } from "../../support/bytes.js";
import { eventually } from "../../support/eventually.js";
import { closeAfterTest } from "../../support/fixtures.js";

const grant = (prefix: string) => ({ prefix: bytes(prefix), read: true, write: true });

async function start() {
  onTestFinished(() => void vi.restoreAllMocks());
  const freeBytes = vi.spyOn(nodeFs, "freeBytes").mockResolvedValue(1024 * MiB);
  const settings = { maxDataBytes: 100_000, diskReserveBytes: 100 * MiB };
  const cluster = closeAfterTest(await startSecured(3, settings));
  await addUser(cluster, "ada", [grant("puts/"), grant("deletes/")]);
  const root = cluster.clerkAs("root");
  const countFullDisks = async (): Promise<number> =>
    (await root.status()).filter(({ status }) => status?.diskIsLow).length;
  /** Each makes the cluster reject Ada's puts. */
  const causes = {
    quota: () => root.put("large", new Uint8Array(200_000)),
    disk: async () => {
      // The followers' disks fill first. Otherwise the leader might hand over to one of them, and redirect requests.
      const { raft, persister } = cluster.node(await cluster.leader()).server;
      freeBytes.mockImplementation(
        async (directory) => (directory === persister.space.directory ? 1024 : 90) * MiB,
      );
      await eventually("the followers' full disks", async () => (await countFullDisks()) === 2);
      await root.put("probe", "");
      const { lastLogIndex } = raft.status();
      await eventually("the replies that report them", async () =>
        raft.status().followers.every(({ matchIndex }) => matchIndex >= lastLogIndex),
      );
      freeBytes.mockResolvedValue(90 * MiB);
      await eventually("full disks", async () => (await countFullDisks()) === 3);
    },
    permission: () =>
      changeAccess(cluster, { set_role: { name: "ada", grants: [grant("deletes/")] } }),
  };
  return { cluster, causes, root };
}

describe.each(["leader", "follower"] as const)("at a %s", (role) => {
  test.each([
    ["quota", "STORE_FULL"],
    ["disk", "STORE_FULL"],
    ["permission", "PERMISSION_DENIED"],
    ["validation", "INVALID_ARGUMENT"],
  ] as const)("a delete passes a stream of writes that fail the %s check", async (cause, code) => {
    const { cluster, causes, root } = await start();
    await root.put("deletes/a", "");
    if (cause !== "validation") await causes[cause]();
    const node = cluster.nodes[await cluster[role]()]!;
    const clerk = closeAfterTest(new Clerk([node], { tls: cluster.certs("ada"), discover: false }));
    await clerk.delete("deletes/none");
    const failures: Promise<unknown>[] = [];
    const addBadWrites = (): void => {
      for (let i = 0; i < 50; i++) {
        const write =
          cause === "validation"
            ? clerk.deleteRange({ from: "b", to: "a" })
            : clerk.put("puts/a", "1");
        failures.push(write.catch((error: ClerkError) => error));
      }
    };
    // More of them arrive during every round trip.
    let requests = 0;
    // oxlint-disable-next-line typescript/unbound-method
    const { call } = RaftServerRpcUtil.prototype;
    const spy = vi.spyOn(RaftServerRpcUtil.prototype, "call");
    spy.mockImplementation(function (this: RaftServerRpcUtil, ...args) {
      if (args[0].name.startsWith("Write") && ++requests < 20) queueMicrotask(addBadWrites);
      return call.apply(this, args);
    });
    addBadWrites();
    expect(await clerk.delete("deletes/a")).toBe(true);
    spy.mockRestore();
    expect(requests).toBeLessThan(8);
    for (const failure of failures)
      expect(await failure).toMatchObject({ code, mayHaveHappened: false });
  });

  test.each(["quota", "disk", "permission"] as const)(
    "a retry gets its recorded outcome although it would now fail the %s check",
    async (cause) => {
      const { cluster, causes } = await start();
      const clientId = randomBytes(16);
      const operations = [{ kind: OperationKind.append, key: bytes("puts/a"), value: bytes("1") }];
      const writes = [1, 2, 3].map((requestId) => ({
        clientId,
        requestId,
        firstUnfinished: 1,
        operations,
      }));
      const leader = cluster.connect(await cluster.leader(), { certs: "ada" });
      const node = await cluster[role]();
      const channel = cluster.connect(node, { certs: "ada" });
      await callUnary(channel, KeyValueMethods.OpenSession, { client_id: clientId });
      // This follower has not applied the first attempt when the leader rejects the retry.
      const isLagging = role === "follower" && cause === "quota";
      if (isLagging) cluster.cutOffRaft(node);
      const { replies } = await callUnary(leader, writeBatchMethod, { writes: writes.slice(0, 2) });
      await causes[cause]();
      const forwarded = vi.spyOn(cluster.node(await cluster.leader()).server.proposals, "receive");
      const retries = Promise.all([
        callUnary(channel, writeMethod, writes[0]!),
        callUnary(channel, writeBatchMethod, { writes }),
      ]);
      if (isLagging)
        await eventually("both rejections", async () => forwarded.mock.calls.length >= 2);
      cluster.reconnect();
      const [single, batch] = await retries;
      expect(single).toMatchObject({ outcome: Outcome.ok, revision: replies[0]!.revision });
      expect(batch.replies.slice(0, 2)).toEqual(replies);
      expect(await cluster.clerkAs("root").get("puts/a")).toBe("11");
    },
  );
});

test("a reused request ID reveals no value that the user may not read", async () => {
  const { cluster, root } = await start();
  await root.put("secret", "1");
  const clientId = randomBytes(16);
  const channel = cluster.connect(await cluster.follower(), { certs: "ada" });
  await callUnary(channel, KeyValueMethods.OpenSession, { client_id: clientId });
  const put = { kind: OperationKind.put, key: bytes("puts/a") };
  const write = { clientId, requestId: 1, firstUnfinished: 1, operations: [put] };
  const { revision } = await callUnary(channel, writeMethod, write);
  const forged = {
    ...write,
    operations: [put, { kind: OperationKind.read, read: { key: bytes("secret") } }],
  };
  const expected = { outcome: Outcome.ok, revision, results: [] };
  expect(await callUnary(channel, writeMethod, forged)).toMatchObject(expected);
  expect(await callUnary(channel, writeBatchMethod, { writes: [forged] })).toMatchObject({
    replies: [expected],
  });
});
