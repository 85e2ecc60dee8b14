/** Writes certificates and keys. Running nodes reload these files when they change. */
import { join } from "node:path";
import { nodeFs } from "../../raft/persister/disk/nodeFs.js";
import { replaceFile } from "../../raft/persister/disk/storageFs.js";
import type { CertificateAuthority, Issued } from "./certificateAuthority.js";

export async function writeCa(directory: string, ca: CertificateAuthority): Promise<void> {
  await nodeFs.makeDirectory(directory);
  await write(directory, "ca.key", ca.exportKey());
  await write(directory, "ca.crt", ca.ca);
}

/**
 * Writes a `--certs` directory: the trusted CA certificates, plus a certificate and its private key. Clients that log
 * in with a password need no certificate.
 */
export async function writeIdentity(directory: string, ca: string, issued?: Issued): Promise<void> {
  await nodeFs.makeDirectory(directory);
  await write(directory, "ca.crt", ca);
  if (issued === undefined) return;
  // A running node keeps using the old pair until the certificate matches the key again.
  await write(directory, "tls.key", issued.key);
  await write(directory, "tls.crt", issued.cert);
}

/** Atomically replaces a file, which is accessible only to its owner. */
export function write(directory: string, name: string, text: string): Promise<void> {
  return replaceFile(nodeFs, join(directory, name), (file) => file.write(Buffer.from(text), 0));
}
