import { chmod, readdir, readFile, stat, writeFile } from "node:fs/promises";
import path from "node:path";
import { inspect } from "node:util";
import { beforeEach, expect, test } from "vitest";
import { ClusterKey } from "../../../raft/handshake/clusterKey.js";
import { tempDir } from "../../support/tempDir.js";
import { rejectionOf } from "../../support/rejection.js";

let folder: string;
let file: string;

beforeEach(async () => {
  folder = tempDir();
  file = path.join(folder, "data", "cluster.key");
});

const first = "01".repeat(32);
const second = "02".repeat(32);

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
  expect(new Set(keys.map(({ id }) => id)).size).toBe(1);
});

test.each([0o640, 0o604, 0o620])(
  "rejects a key file that other users can access: %o",
  async (mode) => {
    const open = await written(`key=${first}\n`, mode);
    await expect(ClusterKey.load(open)).rejects.toThrow(`run: chmod 600 ${open}`);
  },
);

test.each([
  ["", 'no "key=" line'],
  [`\nkey=${first}0\n`, ':2: expected "key=" with 64'],
  [`\nkey=${first.slice(2)}\n`, ":2: expected"],
  [`# secret\n\nkey ${first}\n`, ":3: expected"],
])("rejects a malformed key file without revealing its content: %j", async (text, message) => {
  const error = await rejectionOf(loaded(text));
  expect(error.message).toContain(message);
  expect(inspect(error)).not.toContain(first.slice(0, 16));
});

test("a node authenticates with the first key and accepts all keys", async () => {
  const before = await loaded(`key=${first}\n`);
  const between = await loaded(` # new\r\nkey = ${second}\r\nkey=${first}\r\n`);
  const after = await loaded(`key=${second}\n`);
  expect(between.id).toBe(after.id);
  expect(between.find(before.id)).toEqual(Buffer.from(first, "hex"));
  expect([before.find(after.id), after.find(before.id)]).toEqual([undefined, undefined]);
});

test("printing the object does not reveal the key", async () => {
  const key = await loaded(`key=${first}\n`);
  const bytes = inspect(Buffer.from(first, "hex")).slice(8, 30);
  for (const shown of [inspect(key, { depth: 9, showHidden: true }), JSON.stringify(key)]) {
    expect(shown).not.toContain(first);
    expect(shown).not.toContain(bytes);
    expect(shown).not.toContain("1,1,1,1");
  }
});
