import { readFile, rename, rm, writeFile } from "node:fs/promises";
import path from "node:path";
import { beforeEach, expect, test } from "vitest";
import { ReloadableFile } from "../../../cli/server/reloadableFile.js";
import { tempDir } from "../../support/tempDir.js";

let directory: string;
let file: string;

beforeEach(async () => {
  directory = tempDir();
  file = path.join(directory, "number");
  await writeFile(file, "1");
});

async function loadNumber(from: string): Promise<number> {
  const text = await readFile(from, "utf8");
  if (!/^\d+$/.test(text)) throw new Error(`${text} is not a number`);
  return Number(text);
}

test("a file is reloaded only when it is modified or replaced", async () => {
  const followed = await ReloadableFile.open(file, loadNumber);
  expect([followed.content, await followed.refresh()]).toEqual([1, false]);
  await writeFile(file, "20");
  expect([await followed.refresh(), followed.content]).toEqual([true, 20]);
  await writeFile(`${file}.new`, "30");
  await rename(`${file}.new`, file);
  expect([await followed.refresh(), followed.content]).toEqual([true, 30]);
  expect(await followed.refresh()).toBe(false);
});

test("an invalid or missing file is reported once, and the old content is kept", async () => {
  const followed = await ReloadableFile.open(file, loadNumber);
  await writeFile(file, "two");
  await expect(followed.refresh()).rejects.toThrow("two is not a number");
  expect([await followed.refresh(), followed.content]).toEqual([false, 1]);
  await rm(file);
  await expect(followed.refresh()).rejects.toThrow("no such file");
  expect([await followed.refresh(), followed.content]).toEqual([false, 1]);
  await writeFile(file, "2");
  expect([await followed.refresh(), followed.content]).toEqual([true, 2]);
});
