import { join } from "node:path";
import type { PeerIdentity } from "../api/peerIdentity.js";
import { certificatesIn } from "./tlsCheck.js";
import { TlsFiles, type TlsSource } from "./tlsFiles.js";
import type { ClientTlsOptions } from "./tlsOptions.js";

/** Every node's certificate has this name, so that a client can check that it talks to some node. */
export const anyNodeName = "node.mprpc.internal";

/** The second name in a node's certificate. `id`: 32 hex digits, as in the node list. */
export function nodeNameOf(id: string): string {
  return `${id}.${anyNodeName}`;
}

const nodeName = /^DNS:([0-9a-f]{32})\.node\.mprpc\.internal$/;

/** The ids of the node that a certificate was issued for; empty for that of a client or a stranger. */
export function nodeIdsIn(identity: PeerIdentity | undefined): readonly string[] {
  if (identity?.authorized !== true) return [];
  return identity.subjectAltNames.flatMap((name) => nodeName.exec(name)?.[1] ?? []);
}

/**
 * The files of a folder made by `mprpc cert`, named as in the TLS secrets of Kubernetes. A client that
 * logs in with a password needs only `ca.crt`.
 */
export function tlsFolder(folder: string): TlsFiles {
  return new TlsFiles(
    {
      ca: join(folder, "ca.crt"),
      cert: join(folder, "tls.crt"),
      key: join(folder, "tls.key"),
    },
    false,
  );
}

/** For a client that may talk to any node of the cluster. */
export function clientTlsOf(folder: string): ClientTlsOptions {
  return { credentials: tlsFolder(folder), minVersion: "TLSv1.3", servername: anyNodeName };
}

/**
 * When this side's own certificate ends, and the first of the authorities, in ms since 1970; 0 for one
 * that is missing or can't be read.
 */
export function getCertificateExpiry(source: TlsSource): {
  readonly ownMs: number;
  readonly authorityMs: number;
} {
  try {
    const { cert, ca } = source.load();
    return { ownMs: firstEnd(cert), authorityMs: firstEnd(ca) };
  } catch {
    return { ownMs: 0, authorityMs: 0 };
  }
}

function firstEnd(pem: string | Buffer | undefined): number {
  if (pem === undefined) return 0;
  return Math.min(...certificatesIn(pem, "").map(({ validTo }) => Date.parse(validTo)));
}
