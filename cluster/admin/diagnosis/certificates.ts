import { isBrief, type NodeStatusReply } from "../../../proto/nodeStatus.js";
import type { Finding, Severity } from "../apiTypes.js";

const dayMs = 24 * 3600 * 1000;

/** Operator instructions for rotating the cluster's CA. */
export const caRotationAdvice =
  'Rotate the CA by following the three steps in "npx mprpc-raft cert --help"';

/** Returns operator instructions for renewing a node's certificate. */
export function getRenewalAdvice(node: number, isEmbedded: boolean): string {
  if (isEmbedded)
    return `Run "npx mprpc-raft cert node DIR --new NAME", with the directory of ca.key and the certificate's original name. Copy DIR/NAME to the "certs" directory of node ${node}`;
  return `Run "npx mprpc-raft cert node DIR -f NODES -i ${node}", with the directory of ca.key and the config file. Copy DIR/node${node} to that node. No restart is required`;
}

/** Reports an expired certificate that was detected through connection errors. */
export function describeExpired(node: number, isEmbedded: boolean): Finding {
  const what = `The certificate of node ${node} has expired`;
  const remedy = `Rule out clock skew first ("date -u"). ${getRenewalAdvice(node, isEmbedded)}`;
  return certificateFinding(node, "critical", what, remedy);
}

export function certificateFindings({ id, status }: NodeStatusReply, nowMs: number): Finding[] {
  const { certificateExpiresAtMs, caExpiresAtMs, insecure, usesSecret, embedded } = status;
  if (certificateExpiresAtMs === 0)
    return insecure || usesSecret || isBrief(status) ? [] : [describeUnreadable(id, embedded)];
  const isOwn = certificateExpiresAtMs <= caExpiresAtMs;
  const days = (Math.min(certificateExpiresAtMs, caExpiresAtMs) - nowMs) / dayMs;
  if (days >= 30) return [];
  const what = isOwn ? `The certificate of node ${id}` : `A CA certificate of node ${id} (ca.crt)`;
  const remedy = isOwn ? getRenewalAdvice(id, embedded) : caRotationAdvice;
  if (days < 0) return [certificateFinding(id, "critical", `${what} has expired`, remedy)];
  const severity = days < 7 ? "warning" : "notice";
  return [certificateFinding(id, severity, `${what} expires in ${Math.floor(days)} days`, remedy)];
}

export function plaintextFindings(reports: readonly NodeStatusReply[]): Finding[] {
  const open = reports.find(({ status }) => status.insecure && status.hasUsers);
  if (open === undefined) return [];
  return [
    {
      id: "users-without-tls",
      severity: "notice",
      node: open.id,
      what: `Users and roles are no security boundary, because node ${open.id} accepts plaintext`,
      why: "anyone who can reach its port can join as a member, and receive all data",
      remedy: 'Use a shared secret or certificates (see "npx mprpc-raft docs security")',
    },
  ];
}

function describeUnreadable(node: number, isEmbedded: boolean): Finding {
  return {
    id: "certificate-unreadable",
    severity: "warning",
    node,
    what: `The certificate files of node ${node} are missing or invalid`,
    why: "the node keeps using the previously loaded certificate until it expires, but would fail to restart",
    remedy: getRenewalAdvice(node, isEmbedded),
  };
}

function certificateFinding(
  node: number,
  severity: Severity,
  what: string,
  remedy: string,
): Finding {
  return {
    id: severity === "critical" ? "certificate-expired" : "certificate-expiring",
    severity,
    node,
    what,
    why: "with an expired certificate, neither clients nor the other nodes can connect to the node",
    remedy,
  };
}
