import * as fs from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { expect, onTestFinished, test, vi } from "vitest";
import { codedError } from "../../../lib/errors.js";
import { nodeFs } from "../../../lib/files/nodeFs.js";
import { WalPersister } from "../../../raft/persister/index.js";
import { segmentName } from "../../../raft/persister/log/segment.js";
import { eventually } from "../../support/eventually.js";
import { copy, losses } from "../../support/fileLosses.js";
import { tempDir } from "../../support/tempDir.js";
import { big, entry, save, segmentBytes, writeSnapshot } from "./support.js";

const snapshot = { index: 4, term: 1 };
const activeSegment = segmentName(2);
const missing = { code: "MISSING", message: expect.stringContaining("while the node was running") };

/** Opens a directory with a snapshot, and a sealed, an active and a preallocated segment. */
async function openLive(disk = nodeFs) {
  const directory = join(tempDir(), "node1");
  const persister = await WalPersister.open(directory, { nodeId: 1, segmentBytes, fs: disk });
  onTestFinished(() => persister.close().catch(() => {}));
  const failure = new Promise<Error>((resolve) => (persister.onFailure = resolve));
  let index = 0;
  while (index < 6) await save(persister, { entries: [big(++index)] });
  const list = (): string[] => fs.readdirSync(directory).sort();
  await eventually("the next segment", async () => list().includes(segmentName(3)));
  await writeSnapshot(persister, snapshot);
  /** Resolves to the failure, or to undefined if the entry is acknowledged. */
  const append = () => Promise.race([save(persister, { entries: [entry(++index)] }), failure]);
  return { directory, persister, failure, list, append };
}

test.each(Object.entries(losses))(
  "nothing is acknowledged once the directory, the lock or the segment is %s",
  async (_, lose) => {
    for (const pattern of [/^\.$/, /^lock/, activeSegment]) {
      const { directory, list, append } = await openLive();
      // From now on, the guard relies on the modification time of the directory.
      await append();
      await sleep(30);
      await append();
      lose(
        join(
          directory,
          [".", ...list()].find((name) => name.match(pattern))!,
        ),
      );
      expect(await append()).toMatchObject(missing);
    }
  },
);

test("an older copy that overwrites the active segment is not written to", async () => {
  const { directory, append } = await openLive();
  const path = join(directory, activeSegment);
  copy(path, `${path}.old`);
  await append();
  copy(`${path}.old`, path);
  expect(await append()).toMatchObject(missing);
  expect(fs.readFileSync(path).equals(fs.readFileSync(`${path}.old`))).toBe(true);
});

const overwrite = (path: string): void => {
  fs.writeFileSync(path, Buffer.alloc(fs.statSync(path).size, "x"));
  // Timestamps are coarse, and the file has only just been written.
  fs.utimesSync(path, 1, 1);
};

test("an idle persister notices each loss of each file", async () => {
  const names = (await openLive()).list();
  expect(names).toHaveLength(6);
  const runs = names.flatMap((name, at) =>
    [...Object.values(losses), ...(name.startsWith("lock") ? [] : [overwrite])].map(
      async (lose) => {
        const { directory, list, failure } = await openLive();
        const file = join(directory, list()[at]!);
        lose(file);
        expect(await failure).toMatchObject({ ...missing, file });
      },
    ),
  );
  await Promise.all(runs);
});

test.each(["create", "commit", "compact", "close"] as const)(
  "%s changes no file of a directory that has taken the path",
  async (step) => {
    const { directory, persister, list } = await openLive();
    const meta = { index: 5, term: 1 };
    const writer = await persister.createSnapshot(meta, "local");
    losses.replaced(directory);
    const listData = (): string[] => list().filter((name) => !name.startsWith("lock"));
    const before = listData();
    const steps = {
      create: () => persister.createSnapshot(meta, "received"),
      commit: () => writer.commit(),
      compact: () => persister.compact(snapshot, snapshot.index),
      close: () => persister.close(),
    };
    await expect(steps[step]()).rejects.toMatchObject(missing);
    await persister.close().catch(() => {});
    expect(listData()).toEqual(before);
  },
);

test("a snapshot whose file is replaced just before the rename is not committed", async () => {
  const { directory, persister, list } = await openLive();
  const writer = await persister.createSnapshot({ index: 5, term: 1 }, "local");
  losses.replaced(
    join(
      directory,
      list().find((name) => name.endsWith(".tmp"))!,
    ),
  );
  await expect(writer.commit()).rejects.toMatchObject(missing);
});

test("new timestamps, modes and hard links are no loss", async () => {
  const { directory, persister, list, append } = await openLive();
  for (const path of list().map((name) => join(directory, name))) {
    fs.utimesSync(path, 1, 1);
    fs.chmodSync(path, 0o660);
    fs.linkSync(path, join(tempDir(), "link"));
  }
  await writeSnapshot(persister, { index: 5, term: 1 });
  expect(await append()).toBeUndefined();
});

test("a check that fails through a shortage delays the acknowledgment", async () => {
  const statSync = vi.fn<NonNullable<typeof nodeFs.statSync>>((path) => nodeFs.statSync!(path));
  const { append } = await openLive({ ...nodeFs, statSync });
  let failuresLeft = 4;
  statSync.mockImplementation((path) => {
    if (failuresLeft === 0) return nodeFs.statSync!(path);
    failuresLeft--;
    throw codedError("ENOMEM", "out of memory");
  });
  expect(await append()).toBeUndefined();
  expect(failuresLeft).toBe(0);
  expect(await append()).toBeUndefined();
});
