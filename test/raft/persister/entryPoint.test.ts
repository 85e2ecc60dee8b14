import { WalPersister, type SaveBatch } from "mprpc-raft/persister";
import { expect, onTestFinished, test } from "vitest";
import { tempDir } from "../../support/tempDir.js";

const entry = (index: number, term: number) => ({ index, term, command: Uint8Array.of(index) });

test("a Persister alone saves and recovers the term, the vote, the log and a snapshot", async () => {
  const directory = tempDir();
  const first = await WalPersister.open(directory, { nodeId: 0 });
  const save = (batch: SaveBatch) => new Promise<void>((resolve) => first.save(batch, resolve));
  expect(first.recovered).toMatchObject({ hardState: { term: 0, votedFor: -1 }, snapshot: null });
  await save({ hardState: { term: 1, votedFor: 0 }, entries: [1, 2, 3].map((it) => entry(it, 1)) });
  await save({ hardState: { term: 2, votedFor: 1 }, entries: [entry(3, 2)] });
  const writer = await first.createSnapshot({ index: 2, term: 1 }, "local");
  await writer.write(Buffer.from("state"));
  await writer.commit();
  await first.compact(writer.meta, 2);
  await first.close();

  const second = await WalPersister.open(directory, { nodeId: 0 });
  onTestFinished(() => second.close());
  expect(second.recovered).toMatchObject({
    hardState: { term: 2, votedFor: 1 },
    snapshot: writer.meta,
  });
  for (const last of [second.recovered.entries.at(-1), ...(await second.readEntries(3, 3, 1_000))])
    expect({ ...last, command: Uint8Array.from(last!.command) }).toEqual(entry(3, 2));
  const reader = (await second.openSnapshot())!;
  expect(Buffer.from(await reader.read(0, reader.size)).toString()).toBe("state");
  await reader.close();
});
