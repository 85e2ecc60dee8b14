import { expect, onTestFinished, test } from "vitest";
import { realEnvironment } from "../../lib/environment.js";
import { WalPersister } from "../../raft/persister/walPersister.js";
import { connectKv, serve } from "../rpc/support.js";
import { eventually } from "../support/eventually.js";
import type { kvServerRpc_Stub } from "../support/kvServerRpc.js";
import { tempDir } from "../support/tempDir.js";
import { TestServer } from "./testServer.js";

const MiB = 1024 * 1024;

function put(client: kvServerRpc_Stub, key: string, bytes: number): Promise<unknown> {
  const args = { Key: Buffer.from(key), Value: Buffer.alloc(bytes), Op: Buffer.from("Put") };
  return client.PutAppend(args).catch(() => null);
}

test("one client's large puts don't starve another client's small put", async () => {
  const persister = await WalPersister.open(tempDir(), { nodeId: 0, newNodeVotes: true });
  // The node is elected immediately and does not step down when the test stalls its disk.
  const server = new TestServer(persister, {
    raftOptions: { maxElectionTimeoutMs: 600_000 },
    environment: { ...realEnvironment, random: () => 0 },
  });
  onTestFinished(() => server.stop());
  const { port } = await serve([server.plain]);
  const [bulk, small] = [connectKv(port).stub, connectKv(port).stub];
  await server.waitForLeadership();
  await put(small, "first", 1);
  // Stall the disk, so that every accepted write stays queued.
  persister.save = () => {};
  const { lastLogIndex } = server.raft.status();
  const queued = (): number => server.raft.status().lastLogIndex - lastLogIndex;
  for (let i = 0; i < 40; i++) void put(bulk, `large ${i}`, MiB);
  await eventually("the queue to fill", async () => queued() >= 7);
  void put(small, "small", 1);
  await eventually("the small put to be logged", async () => {
    const { log } = server.raft.consensus;
    return log.entry(log.lastIndex).command.length < 1_000;
  });
  expect(queued()).toBe(8);
});
