/** Writes certificates, keys and revocation lists. Running nodes reload these files when they change. */

import { existsSync } from "node:fs";
import { appendFile, readdir, readFile } from "node:fs/promises";
import { basename, dirname, join } from "node:path";
import { makeDirectory, nodeFs } from "../../lib/files/nodeFs.js";
import { replaceFile } from "../../lib/files/storageFs.js";
import { readRevocationList, revocationListFile } from "../../rpc/tls/tlsDirectory.js";
import type { CertificateAuthority, Issued } from "./certificateAuthority.js";

/** Lists every certificate that a CA has issued, one "ID NAME" per line, because a renewal overwrites `tls.crt`. */
const issuedListFile = "issued.txt";

/** First copies any existing ca.key, which may be its owner's only one. Returns a line to print about the copy, or "". */
export async function writeCa(directory: string, ca: CertificateAuthority): Promise<string> {
  await makeDirectory(directory);
  const notice = existsSync(join(directory, "ca.key")) ? await copyCaKey(directory) : "";
  await write(directory, "ca.key", ca.exportKey());
  await write(directory, "ca.crt", ca.ca);
  return notice;
}

async function copyCaKey(directory: string, number = 1): Promise<string> {
  // The extension stays, so that an ignore rule for *.key covers the copy.
  const name = `ca.old${number}.key`;
  if (existsSync(join(directory, name))) return copyCaKey(directory, number + 1);
  await write(directory, name, await readFile(join(directory, "ca.key")));
  return `Copied the previous ca.key to ${join(directory, name)}, which is as secret as ca.key\n`;
}

/**
 * Writes a `--certs` directory: the trusted CA certificates, plus a certificate and its private key. Clients that log
 * in with a password need no certificate.
 */
export async function writeIdentity(directory: string, ca: string, issued?: Issued): Promise<void> {
  await makeDirectory(directory);
  await write(directory, "ca.crt", ca);
  if (issued === undefined) return;
  // A running node keeps using the old pair until the certificate matches the key again.
  await write(directory, "tls.key", issued.key);
  await write(directory, "tls.crt", issued.cert);
}

/** Call before writing a certificate to the CA's subdirectory `own`, so that a crash leaves none unrecorded. */
export async function recordIssuedId(own: string, id: string): Promise<void> {
  await makeDirectory(dirname(own));
  await appendFile(join(dirname(own), issuedListFile), `${id} ${basename(own)}\n`, { flush: true });
}

/** Returns the IDs that were issued for the CA's subdirectory `own`, even if it no longer exists. */
export async function readIssuedIds(own: string): Promise<string[]> {
  const file = join(dirname(own), issuedListFile);
  if (!existsSync(file)) return [];
  const records = (await readFile(file, "latin1")).matchAll(/([0-9a-f]{32}) (\S+)/g);
  return [...records].filter(([, , name]) => name === basename(own)).map(([, id]) => id!);
}

/** Returns the `--certs` directories of the nodes and users in a CA's directory. */
export async function listIdentities(directory: string): Promise<string[]> {
  const paths = (await readdir(directory)).map((name) => join(directory, name));
  return paths.filter((path) => existsSync(join(path, "ca.crt")));
}

/**
 * Makes the revocation lists of a directory and its subdirectories equal, and returns their IDs. A subdirectory can
 * list more IDs than its parent, because `mprpc-raft member remove` updates only the certificate directory of the
 * administrator who runs it.
 */
export async function mergeRevocationLists(
  directory: string,
  added: readonly string[] = [],
): Promise<ReadonlySet<string>> {
  const directories = [directory, ...(await listIdentities(directory))];
  const ids = new Set([...directories.flatMap((each) => [...readRevocationList(each)]), ...added]);
  for (const each of directories) await addToRevocationList(each, [...ids]);
  return ids;
}

/**
 * Appends to the file instead of replacing it, to keep its comments and its owner. With another owner, a node might be
 * unable to read the file, and would then reject all peers.
 */
export async function addToRevocationList(
  directory: string,
  ids: readonly string[],
): Promise<void> {
  const known = readRevocationList(directory);
  const lines = ids.filter((id) => !known.has(id)).map((id) => `${id}\n`);
  if (lines.length === 0) return;
  const file = join(directory, revocationListFile);
  const old = existsSync(file) ? await readFile(file, "latin1") : "";
  const separator = old === "" || old.endsWith("\n") ? "" : "\n";
  await appendFile(file, separator + lines.join(""), { flush: true });
}

/** Atomically replaces a file, which is accessible only to its owner. */
export function write(directory: string, name: string, data: string | Buffer): Promise<void> {
  return replaceFile(nodeFs, join(directory, name), (file) => file.write(Buffer.from(data), 0));
}
