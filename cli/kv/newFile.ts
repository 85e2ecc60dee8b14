/** Creates a file that appears only once it is complete, and never replaces another. */

import { randomBytes } from "node:crypto";
import { constants, copyFile, link, lstat, open, rm } from "node:fs/promises";
import path from "node:path";
import { getErrorCode, getErrorMessage } from "../../lib/errors.js";
import { platform } from "../../lib/platform.js";
import { quoted } from "./notation.js";

export type WriteText = (text: string) => Promise<void>;

/** Only the owner may read the file. @param fill writes the content. If it throws, no file remains. */
export async function writeNewFile<T>(
  file: string,
  fill: (write: WriteText) => Promise<T>,
): Promise<T> {
  const explain = (cause: unknown): never => {
    if (getErrorCode(cause) === "EEXIST") throw alreadyExists(file);
    throw new Error(`can't write ${quoted(file)}: ${getErrorMessage(cause)}`, { cause });
  };
  const existing = await lstat(file).catch(() => null);
  if (existing !== null) throw existing.isFile() ? alreadyExists(file) : notRegular(file);
  const temporary = path.join(path.dirname(file), `.export-${randomBytes(8).toString("hex")}.tmp`);
  const handle = await open(temporary, "wx", 0o600).catch(explain);
  let result: T;
  try {
    result = await fill((text) => handle.writeFile(text).catch(explain));
    await handle.sync().catch(explain);
    // A rename would replace a file that has appeared meanwhile. Some file systems have no hard links.
    await link(temporary, file)
      .catch(() => copyFile(temporary, file, constants.COPYFILE_EXCL))
      .catch(explain);
  } finally {
    await handle.close();
    await rm(temporary, { force: true });
  }
  try {
    await syncWithDirectory(file);
  } catch (error) {
    await rm(file, { force: true });
    explain(error);
  }
  return result;
}

async function syncWithDirectory(file: string): Promise<void> {
  const handle = await open(file, "r+");
  try {
    await handle.sync();
  } finally {
    await handle.close();
  }
  await platform.syncDirectory(path.dirname(file)).catch((error: unknown) => {
    // The user may lack permission to read the directory, and some file systems can't sync one.
    if (!["EACCES", "EPERM", "EINVAL"].includes(getErrorCode(error))) throw error;
  });
}

function notRegular(file: string): Error {
  return new Error(
    `${quoted(file)} already exists, and is not a regular file. Name a new file, or omit --output to write to standard output`,
  );
}

function alreadyExists(file: string): Error {
  return new Error(
    `${quoted(file)} already exists, and was not changed. If it is the export that you need, import it; ` +
      "otherwise choose another name",
  );
}
