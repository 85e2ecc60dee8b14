import { expect, test } from "vitest";
import { ApplyChan, Raft } from "../../raft/index.js";
import { WalPersister } from "../../raft/persister/index.js";
import { eventually } from "../support/eventually.js";
import { closeAfterTest } from "../support/fixtures.js";
import { MemoryDisk } from "../support/memoryDisk.js";
import { RaftDrivers } from "../support/raftDrivers.js";
import { captureWarnings } from "../support/warnings.js";

async function logElection(log: RaftDrivers["log"]): Promise<object[]> {
  const lines: object[] = [];
  const cluster = closeAfterTest(new RaftDrivers(2));
  cluster.log = { ...log, debug: (fields, text) => lines.push({ ...fields, text }) };
  const nodes = await Promise.all([0, 1].map((id) => cluster.launch(id)));
  await eventually("a commit", async () => nodes.every(({ lastApplied }) => lastApplied > 0));
  return lines;
}

test("votes and batches are logged only if the logger says that debug is enabled", async () => {
  const lines = await logElection({ isLevelEnabled: () => true });
  const [last, term] = [expect.any(Number), expect.any(Number)];
  expect(lines).toContainEqual(expect.objectContaining({ text: "vote granted", term }));
  for (const text of ["appended entries", "committed entries"])
    for (const node of [0, 1]) expect(lines).toContainEqual({ node, first: 1, last, term, text });
  expect(await logElection({})).toEqual([]);
});

test("without onFailure, a failure becomes a process warning", async () => {
  const persister = closeAfterTest(
    await WalPersister.open("/data", { nodeId: 0, fs: new MemoryDisk().mount() }),
  );
  new Raft().init([null], 0, persister, new ApplyChan({ maxApplyEntries: 1, maxApplyBytes: 1 }));
  const warnings = captureWarnings();
  persister.onFailure(new Error("disk failure"));
  expect(warnings).toEqual([expect.stringMatching(/Raft has stopped.*disk failure/s)]);
});
