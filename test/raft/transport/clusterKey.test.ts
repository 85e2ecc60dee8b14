import { chmod, readdir, readFile, stat, writeFile } from "node:fs/promises";
import path from "node:path";
import { inspect } from "node:util";
import { beforeEach, expect, test } from "vitest";
import { ClusterKey } from "../../../raft/transport/clusterKey.js";
import { tempDir } from "../../support/tempDir.js";
import { rejectionOf } from "../../support/rejection.js";

let folder: string;
let file: string;

beforeEach(async () => {
  folder = tempDir();
  file = path.join(folder, "data", "cluster.key");
});

const id = "ab".repeat(16);
const first = "01".repeat(32);
const second = "02".repeat(32);
const hellos = [Uint8Array.of(1), Uint8Array.of(2, 3)] as const;

async function written(text: string, mode = 0o600): Promise<string> {
  const other = path.join(folder, "other.key");
  await writeFile(other, text, { mode });
  await chmod(other, mode);
  return other;
}

async function loaded(text: string): Promise<ClusterKey> {
  return ClusterKey.load(await written(text));
}

test("a key file is created with its directory and owner-only permissions, and never overwritten", async () => {
  await ClusterKey.create(file);
  const text = await readFile(file, "utf8");
  expect((await stat(file)).mode & 0o777).toBe(0o600);
  expect(await readdir(path.dirname(file))).toEqual(["cluster.key"]);
  await expect(ClusterKey.create(file)).rejects.toThrow(`${file}: a cluster key already exists`);
  expect(await readFile(file, "utf8")).toBe(text);
  expect(await readdir(path.dirname(file))).toEqual(["cluster.key"]);
  await ClusterKey.load(file);
});

test("processes that create the file concurrently get the same key", async () => {
  const keys = await Promise.all(Array.from({ length: 8 }, () => ClusterKey.loadOrCreate(file)));
  expect(new Set(keys.map(({ keyId }) => keyId.toString("hex"))).size).toBe(1);
  expect(new Set(keys.map(({ clusterId }) => clusterId.toString("hex"))).size).toBe(1);
});

test.each([0o640, 0o604, 0o620])(
  "rejects a key file that other users can access: %o",
  async (mode) => {
    const open = await written(`clusterId=${id}\nkey=${first}\n`, mode);
    await expect(ClusterKey.load(open)).rejects.toThrow(`run: chmod 600 ${open}`);
  },
);

test.each([
  ["", 'no "clusterId=" line'],
  [`clusterId=${id}\n`, 'no "key=" line'],
  [`key=${first}\n`, 'no "clusterId=" line'],
  [`clusterId=${id}\nkey=${first}0\n`, ':2: expected "clusterId=" with 32'],
  [`clusterId=${id}\nkey=${first.slice(2)}\n`, ":2: expected"],
  [`# secret\n\nkey ${first}\n`, ":3: expected"],
  [`clusterId=${id}\nclusterId=${id}\nkey=${first}`, ":2: duplicate clusterId"],
])("rejects a malformed key file without revealing its content: %j", async (text, message) => {
  const error = await rejectionOf(loaded(text));
  expect(error.message).toContain(message);
  expect(inspect(error)).not.toContain(first.slice(0, 16));
});

test("proofs are signed with the first key and verified against all keys", async () => {
  const before = await loaded(`clusterId=${id}\nkey=${first}\n`);
  const between = await loaded(`clusterId=${id}\r\n # new\r\nkey = ${second}\r\nkey=${first}\r\n`);
  const after = await loaded(`clusterId=${id}\nkey=${second}\n`);
  expect(between.keyId).toEqual(after.keyId);
  expect([between.has(before.keyId), between.has(after.keyId)]).toEqual([true, true]);
  expect([before.has(after.keyId), after.has(before.keyId)]).toEqual([false, false]);
  const proof = before.prove("client", before.keyId, hellos);
  expect(between.verifyProof(proof, "client", before.keyId, hellos)).toBe(true);
  expect(between.verifyProof(proof, "client", after.keyId, hellos)).toBe(false);
});

test("a proof is valid for one direction and one pair of hellos", async () => {
  const key = await loaded(`clusterId=${id}\nkey=${first}\n`);
  const proof = key.prove("client", key.keyId, hellos);
  expect(key.verifyProof(proof, "client", key.keyId, hellos)).toBe(true);
  expect(key.verifyProof(proof, "server", key.keyId, hellos)).toBe(false);
  expect(key.verifyProof(proof.subarray(1), "client", key.keyId, hellos)).toBe(false);
  // The same bytes, split at a different position.
  const other = [Uint8Array.of(1, 2), Uint8Array.of(3)] as const;
  expect(key.verifyProof(proof, "client", key.keyId, other)).toBe(false);
});

test("printing the object does not reveal the key", async () => {
  const key = await loaded(`clusterId=${id}\nkey=${first}\n`);
  const bytes = inspect(Buffer.from(first, "hex")).slice(8, 30);
  for (const shown of [inspect(key, { depth: 9, showHidden: true }), JSON.stringify(key)]) {
    expect(shown).not.toContain(first);
    expect(shown).not.toContain(bytes);
    expect(shown).not.toContain("1,1,1,1");
  }
});
