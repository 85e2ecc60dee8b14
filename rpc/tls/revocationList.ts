import { join } from "node:path";
import { readFileSync } from "node:fs";
import { getErrorCode } from "../../lib/errors.js";

/** The revocation list's name in a certificate directory, next to `ca.crt`. */
export const revocationListFile = "revoked.txt";

/**
 * Reads the IDs of the revoked node certificates from a certificate directory. The file has one ID of 32 hex digits per
 * line, and "#" starts a comment. A missing file revokes nothing.
 * @throws Error if the file is unreadable or malformed. Callers must then reject the connection.
 */
export function readRevocationList(directory: string): ReadonlySet<string> {
  const file = join(directory, revocationListFile);
  let text: string;
  try {
    text = readFileSync(file, "latin1");
  } catch (error) {
    if (getErrorCode(error) === "ENOENT") return new Set();
    throw error;
  }
  const ids = text.split("\n").map((line) => line.replace(/#.*/s, "").trim());
  const invalid = ids.findIndex((id) => !/^([0-9a-f]{32})?$/.test(id));
  if (invalid === -1) return new Set(ids.filter((id) => id !== ""));
  throw new Error(`${file}:${invalid + 1}: expected a certificate ID of 32 hexadecimal digits`);
}
