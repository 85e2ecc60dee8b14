import { readFileSync, statSync } from "node:fs";
import { join } from "node:path";
import { stripComment } from "../../lib/comments.js";
import { codedError, getErrorCode, getErrorMessage } from "../../lib/errors.js";
import { findShortage } from "../../lib/shortage.js";
import { dateNow } from "../../lib/timers.js";
import type { PeerIdentity } from "../peerIdentity.js";
import { parseCertificates, TlsFiles, type TlsSource } from "./tlsFiles.js";
import type { ClientTlsOptions } from "./tlsOptions.js";

/** DNS name present in every node's certificate, so a client can verify that its peer is a cluster node. */
export const anyNodeName = "node.mprpc.internal";

/** Returns the node-specific DNS name in a node's certificate. `id` is 32 hex digits. */
export function getNodeDnsName(id: string): string {
  return `${id}.${anyNodeName}`;
}

const nodeName = /^DNS:([0-9a-f]{32})\.node\.mprpc\.internal$/;

/** Returns the node IDs that a certificate was issued for; empty for a client or untrusted certificate. */
export function getCertificateNodeIds(
  identity: Pick<PeerIdentity, "authorized" | "subjectAltNames"> | undefined,
): readonly string[] {
  if (identity?.authorized !== true) return [];
  return identity.subjectAltNames.flatMap((name) => nodeName.exec(name)?.[1] ?? []);
}

/**
 * Loads credentials from a directory created by `mprpc-raft cert`. File names follow Kubernetes TLS secrets. A client that
 * logs in with a password needs only `ca.crt`.
 */
export function tlsDirectory(directory: string): TlsFiles {
  return new TlsFiles(
    {
      ca: join(directory, "ca.crt"),
      cert: join(directory, "tls.crt"),
      key: join(directory, "tls.key"),
    },
    false,
  );
}

/**
 * Returns TLS options for a client that may connect to any node of the cluster, except those in the directory's
 * revocation list. The list is read for each connection; if it is unreadable or malformed, the connection fails.
 */
export function createClientTlsOptions(directory: string): ClientTlsOptions {
  const credentials = tlsDirectory(directory);
  return {
    credentials,
    minVersion: "TLSv1.3",
    servername: anyNodeName,
    verifyServer(identity) {
      // Check the client's own certificate too. If it has expired, the node would disconnect without giving a reason.
      const { ownMs } = getCertificateExpiry(credentials);
      if (ownMs > 0 && ownMs < dateNow())
        throw codedError("clientExpired", "the client certificate has expired: renew it");
      const revoked = readRevocationList(directory);
      const id = getCertificateNodeIds(identity).find((each) => revoked.has(each));
      if (id === undefined) return;
      throw new Error(`certificate ${id} is revoked by ${join(directory, revocationListFile)}`);
    },
  };
}

/**
 * Returns the expiry of the local certificate and of the earliest-expiring CA, in ms since the epoch; 0 if missing or
 * unreadable.
 */
export function getCertificateExpiry(source: TlsSource): {
  readonly ownMs: number;
  readonly caMs: number;
} {
  try {
    const { cert, ca } = source.load();
    return { ownMs: getEarliestExpiry(cert), caMs: getEarliestExpiry(ca) };
  } catch {
    return { ownMs: 0, caMs: 0 };
  }
}

function getEarliestExpiry(pem: string | Buffer | undefined): number {
  if (pem === undefined) return 0;
  return Math.min(...parseCertificates(pem, "").map(({ validTo }) => Date.parse(validTo)));
}

/** The revocation list's name in a certificate directory, next to `ca.crt`. */
export const revocationListFile = "revoked.txt";

/**
 * Reads the IDs of the revoked certificates from a certificate directory. The file has one ID of 32 hex digits per
 * line, and "#" starts a comment. A missing file revokes nothing.
 * @throws Error if the file is unreadable or malformed. Callers must then reject the connection.
 */
export function readRevocationList(directory: string): ReadonlySet<string> {
  const file = join(directory, revocationListFile);
  let text: string;
  try {
    text = readCurrentText(file);
  } catch (error) {
    if (getErrorCode(error) === "ENOENT") return new Set();
    throw codedError("badRevocationList", getErrorMessage(error), error);
  }
  const ids = text.split("\n").map(stripComment);
  const invalid = ids.findIndex((id) => !/^([0-9a-f]{32})?$/.test(id));
  if (invalid === -1) return new Set(ids.filter((id) => id !== ""));
  throw codedError(
    "badRevocationList",
    `${file}:${invalid + 1}: expected a certificate ID of 32 hexadecimal digits`,
  );
}

const lastReads = new Map<string, { readonly version: string; readonly text: string }>();

/**
 * Reads the file. If that fails for lack of a resource, such as file descriptors, returns the previous text, provided
 * that the file is unchanged. `stat` can check that without a descriptor.
 */
function readCurrentText(file: string): string {
  const { ino, size, ctimeMs } = statSync(file);
  const version = `${ino}:${size}:${ctimeMs}`;
  try {
    lastReads.set(file, { version, text: new TextDecoder().decode(readFileSync(file)) });
  } catch (error) {
    if (findShortage(error) === undefined || lastReads.get(file)?.version !== version) throw error;
  }
  return lastReads.get(file)!.text;
}
