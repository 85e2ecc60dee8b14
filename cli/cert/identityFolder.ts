/** Writes certificates and keys. Running nodes reload these files when they change. */
import { join } from "node:path";
import { nodeFs } from "../../raft/persister/disk/nodeFs.js";
import { replaceFile } from "../../raft/persister/disk/storageFs.js";
import type { Authority, Issued } from "./authority.js";

export async function writeAuthority(folder: string, authority: Authority): Promise<void> {
  await nodeFs.makeDirectory(folder);
  await write(folder, "ca.key", authority.exportKey());
  await write(folder, "ca.crt", authority.ca);
}

/**
 * Writes a `--certs` directory: the trusted CA certificates, plus a certificate and its private key. Clients that log
 * in with a password need no certificate.
 */
export async function writeIdentity(folder: string, ca: string, issued?: Issued): Promise<void> {
  await nodeFs.makeDirectory(folder);
  await write(folder, "ca.crt", ca);
  if (issued === undefined) return;
  // A running node keeps using the old pair until the certificate matches the key again.
  await write(folder, "tls.key", issued.key);
  await write(folder, "tls.crt", issued.cert);
}

/** Atomically replaces a file, which is accessible only to its owner. */
export function write(folder: string, name: string, text: string): Promise<void> {
  return replaceFile(nodeFs, join(folder, name), (file) => file.write(Buffer.from(text), 0));
}
