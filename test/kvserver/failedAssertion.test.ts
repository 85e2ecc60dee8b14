import path from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { InvariantError } from "../../lib/invariant.js";
import { silentLogger } from "../../lib/logger.js";
import { WalPersister } from "../../raft/persister/walPersister.js";
import { eventually } from "../support/eventually.js";
import { misownNextBlock } from "../support/misownedBlock.js";
import { tempDir } from "../support/tempDir.js";
import { TestServer } from "./testServer.js";

const raftOptions = { heartbeatMs: 20, minElectionTimeoutMs: 100, maxElectionTimeoutMs: 2_000 };

async function start(directory = path.join(tempDir(), "node0"), snapshotLogBytes = -1) {
  const persister = await WalPersister.open(directory, {
    nodeId: 0,
    segmentBytes: 65_536,
    newNodeVotes: true,
  });
  const errorLines: string[] = [];
  const log = { ...silentLogger, error: (_: object, line: string) => void errorLines.push(line) };
  const server = new TestServer(persister, { raftOptions, log, options: { snapshotLogBytes } });
  const failures: Error[] = [];
  server.kvServer.onFailure = (error) => failures.push(error);
  server.raft.onFailure = () => {};
  onTestFinished(() => server.stop());
  await server.waitForLeadership();
  return { server, failures, errorLines };
}

test("a read that fails an assertion stops its node, and no other node of the process", async () => {
  const [{ server, failures }, other] = await Promise.all([start(), start()]);
  misownNextBlock();
  await server.putAppend({ Key: "k", Value: "v" });
  expect(failures).toEqual([]);
  const reply = server.get("k");
  await eventually("the failure", async () => failures.length > 0);
  await server.stop();
  const { controller, response } = await reply;
  expect([controller.failed(), response]).toEqual([true, {}]);
  expect(failures).toEqual([expect.any(InvariantError)]);
  expect(failures[0]).toMatchObject({
    code: "ERR_INVARIANT",
    message: expect.stringMatching(/bug.*Restart.*keep its data.*version.*report.*not rebuild/),
    stack: expect.stringContaining("byteArena"),
  });
  await other.server.putAppend({ Key: "k", Value: "v" });
  expect([await other.server.read("k"), other.failures]).toEqual(["v", []]);
});

test("a snapshot that fails an assertion stops the node, which then restarts from its log", async () => {
  const directory = path.join(tempDir(), "node0");
  const { server, failures, errorLines } = await start(directory, 1_000);
  const Value = "v".repeat(2_000);
  misownNextBlock();
  await server.putAppend({ Key: "k", Value });
  await eventually("the snapshot's end", async () => errorLines.length > 0);
  expect(errorLines).toEqual(["failed to take a snapshot"]);
  expect(failures).toEqual([expect.any(InvariantError)]);
  await server.stop();

  const restarted = await start(directory);
  expect(await restarted.server.read("k")).toBe(Value);
});
