import { describe, expect, test } from "vitest";
import { restoreState } from "../../../kvserver/state/stateRestore.js";
import { snapshotState } from "../../../kvserver/state/stateSnapshot.js";
import { noBytes } from "../../../lib/bytes.js";
import { endOfKeys, OperationKind, type KvOperation } from "../../../proto/keyValue.js";
import { createRead } from "../../../proto/keyValueParts.js";
import { createOperation } from "../../../proto/writeRequestCodec.js";
import { bytes } from "../../support/bytes.js";
import { createWrite, evaluate, machineOfVersion2, stateDigest } from "../commands.js";

const [key, lease] = [bytes("k"), bytes("lease")];
const step = (kind: keyof typeof OperationKind, fields?: Partial<KvOperation>): KvOperation => ({
  ...createOperation(OperationKind[kind]),
  key,
  ...fields,
});
const put = (fields?: Partial<KvOperation>) => step("put", { value: bytes("1"), ...fields });
const [expiring, add, remove] = [put({ ttlMs: 500 }), step("add", { number: 1 }), step("delete")];
const read = step("read", { read: createRead(key, noBytes) });

/** Reads of past revisions, later pages and retried transactions all evaluate these at an old revision. */
const transactions = [
  [read],
  [step("read", { read: createRead(noBytes, endOfKeys) })],
  [add, read],
  [put({ keepLease: true }), read],
  [put({ previous: true })],
  [step("delete", { previous: true })],
];

describe.each(["in memory", "from a snapshot"])("the TTL of an old version %s", (source) => {
  test.each([
    ["is the key's, if that is unchanged", expiring, [add], 500],
    ["is the key's, if that was reset", expiring, [put({ ttlMs: 900 })], 900],
    ["is absent if the key has become permanent", expiring, [put()], 0],
    ["is 1 ms if the key is gone", expiring, [remove], 1],
    ["is not another key's", expiring, [remove, put({ key: bytes("x"), ttlMs: 900 })], 1],
    ["is absent if it had none", put(), [expiring], 0],
    ["is absent if it had none, and the key is gone", put(), [remove], 0],
    // A snapshot records only that a version had an expiry.
    [
      "shows a lease only after a restore",
      put({ lease }),
      [remove],
      source === "in memory" ? 0 : 1,
    ],
  ])("%s", async (_, first, later, ttlMs) => {
    const original = machineOfVersion2();
    const write = (it: KvOperation) => original.apply(createWrite({ operations: [it] }), 0);
    write(step("grant", { key: noBytes, lease, ttlMs: 700 }));
    write(first);
    const { revision } = original.data;
    for (const it of later) write(it);
    const machine = source === "in memory" ? original : await restoreState(snapshotState(original));
    for (const operations of transactions) {
      const { results } = evaluate(machine, { compares: [], operations, otherwise: [] }, revision);
      expect(results.at(-1)!.entries).toMatchObject([{ ttlMs }]);
    }
    expect(stateDigest(machine)).toBe(stateDigest(original));
  });
});
