import { X509Certificate } from "node:crypto";
import { readFileSync } from "node:fs";
import path from "node:path";
import { NodeIdentity } from "../../raft/handshake/nodeHandshake.js";

/** Creates a peer identity for node `member`, for tests that skip the connection handshake. */
export function createNodeIdentity(member: number, { isMember = true } = {}): NodeIdentity {
  const peer = { id: member, publicKey: `key${member}`, certificateId: undefined };
  return new NodeIdentity(peer, {
    isAdmitted: () => true,
    checkMember: () => (isMember ? null : "it is not a member"),
  });
}

/** Returns the ID in the node certificate of a `--certs` directory. */
export function readCertificateId(directory: string): string {
  const { subjectAltName } = new X509Certificate(readFileSync(path.join(directory, "tls.crt")));
  return /[0-9a-f]{32}/.exec(subjectAltName!)![0];
}
