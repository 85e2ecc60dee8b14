import { expect, test } from "vitest";
import { WalPersister, type WalPersisterOptions } from "../../../raft/persister/index.js";
import { storageDefaults } from "../../../raft/persister/options.js";
import { closeAfterTest } from "../../support/fixtures.js";
import { MemoryDisk } from "../../support/memoryDisk.js";
import { tempDir } from "../../support/tempDir.js";
import { entries, entry, open, save } from "./support.js";

test.each<unknown>([undefined, { me: 1 }, { nodeId: "1" }, { nodeId: NaN }])(
  "the options %o are rejected, and leave the directory usable",
  async (options) => {
    const directory = tempDir();
    await expect(
      WalPersister.open(directory, options as WalPersisterOptions),
    ).rejects.toMatchObject({ code: "MISUSE", message: expect.stringContaining("nodeId") });
    closeAfterTest(await WalPersister.open(directory, { nodeId: 2, diskReserveBytes: 0 }));
  },
);

test.each<[object, string]>([
  [{ newNodeVote: true }, 'did you mean "newNodeVotes"?'],
  [{ newNodeVotes: "false" }, 'must be true or false, not "false"'],
  [{ clusterExists: 0 }, "must be true or false, not 0"],
  [{ diskReserveBytes: "64MiB" }, 'must be a non-negative number, not "64MiB"'],
])("the option %o is rejected", async (options, message) => {
  await expect(open(new MemoryDisk(), options)).rejects.toMatchObject({
    code: "MISUSE",
    message: expect.stringContaining(message),
  });
});

test("an option that is undefined has its default", async () => {
  const unset = Object.fromEntries(Object.keys(storageDefaults).map((name) => [name, undefined]));
  const persister = closeAfterTest(await open(new MemoryDisk(), unset));
  const usual = closeAfterTest(await open(new MemoryDisk()));
  expect(persister.maxCommandBytes).toBe(usual.maxCommandBytes);
  await save(persister, { entries: entries(1, 2) });
});

test("a batch with a command that is not a Uint8Array is rejected as a whole", async () => {
  const disk = new MemoryDisk();
  const persister = await open(disk);
  const text = { index: 3, term: 1, command: "put x" as unknown as Uint8Array };
  await save(persister, { entries: [entry(1)] });
  await expect(save(persister, { entries: [entry(2), text] })).rejects.toMatchObject({
    code: "MISUSE",
    message: expect.stringContaining("entry 3 is not a Uint8Array"),
  });
  await persister.close();
  expect(closeAfterTest(await open(disk)).recovered.entries).toEqual([entry(1)]);
});
