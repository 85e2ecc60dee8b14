import * as fs from "node:fs/promises";
import path from "node:path";
import { afterEach, expect, test, vi } from "vitest";
import { writeNewFile } from "../../cli/kv/newFile.js";
import { platform } from "../../lib/platform.js";
import { tempDir } from "../support/tempDir.js";

const synced = vi.hoisted((): string[] => []);

// A file system without hard links, which records the files that are synced.
vi.mock("node:fs/promises", async (importOriginal) => {
  const original = await importOriginal<typeof fs>();
  const open: typeof fs.open = async (file, ...rest) => {
    const handle = await original.open(file, ...rest);
    const sync = handle.sync.bind(handle);
    handle.sync = () => sync().then(() => void synced.push(String(file)));
    return handle;
  };
  return { ...original, open, link: () => Promise.reject(systemError("EPERM")) };
});

afterEach(() => void vi.restoreAllMocks());

function systemError(code: string): Error {
  return Object.assign(new Error(code), { code });
}

test("without hard links, the copy is synced, and then its directory", async () => {
  const file = path.join(tempDir(), "out");
  vi.spyOn(platform, "syncDirectory").mockImplementation(async (name) => void synced.push(name));
  await writeNewFile(file, (write) => write("text"));
  expect(synced.slice(-2)).toEqual([file, path.dirname(file)]);
  expect(await fs.readFile(file, "utf8")).toBe("text");
});

test.for([
  ["EIO", []],
  ["EINVAL", ["out"]],
  ["EACCES", ["out"]],
] as const)("a directory sync that fails with %s leaves %j", async ([code, files]) => {
  const directory = tempDir();
  vi.spyOn(platform, "syncDirectory").mockRejectedValue(systemError(code));
  const written = writeNewFile(path.join(directory, "out"), (write) => write("text"));
  const [{ status }] = await Promise.allSettled([written]);
  expect(status).toBe(files.length > 0 ? "fulfilled" : "rejected");
  expect(await fs.readdir(directory)).toEqual(files);
});
