import { isBrief, type NodeAnswer } from "../../proto/status.js";
import type { Finding, Severity } from "./api/types.js";

const dayMs = 24 * 3600 * 1000;

/** Operator instructions for rotating the cluster's CA. */
export const exchange = 'Rotate the CA by following the three steps in "mprpc cert --help"';

/** Returns operator instructions for renewing a node's certificate. */
export function renewal(node: number): string {
  return `Run "mprpc cert node DIR -f NODES -i ${node}", where DIR is the directory with ca.key and NODES is the config file. Copy DIR/node${node} to the machine of node ${node}. No restart is required`;
}

/** The finding for a node whose expired certificate is known only from connection errors. */
export function expired(node: number): Finding {
  const what = `The certificate of node ${node} has expired`;
  const doNext = `Check the clocks first ("date -u"): a clock that is ahead makes a valid certificate look expired. ${renewal(node)}`;
  return certificateFinding(node, "critical", what, doNext);
}

export function certificateFindings({ id, status }: NodeAnswer, nowMs: number): Finding[] {
  const { CertificateExpiresAtMs, CaExpiresAtMs, Insecure } = status;
  if (CertificateExpiresAtMs === 0) return Insecure || isBrief(status) ? [] : [unreadable(id)];
  const isOwn = CertificateExpiresAtMs <= CaExpiresAtMs;
  const days = (Math.min(CertificateExpiresAtMs, CaExpiresAtMs) - nowMs) / dayMs;
  if (days >= 30) return [];
  const what = isOwn ? `The certificate of node ${id}` : `A CA certificate of node ${id} (ca.crt)`;
  const doNext = isOwn ? renewal(id) : exchange;
  if (days < 0) return [certificateFinding(id, "critical", `${what} has expired`, doNext)];
  const severity = days < 7 ? "warning" : "notice";
  return [certificateFinding(id, severity, `${what} expires in ${Math.floor(days)} days`, doNext)];
}

function unreadable(node: number): Finding {
  return {
    id: "certificate-unreadable",
    severity: "warning",
    node,
    what: `The certificate files of node ${node} are missing or invalid`,
    why: "the node keeps using the previously loaded certificate until it expires, but would fail to restart",
    doNext: renewal(node),
  };
}

function certificateFinding(
  node: number,
  severity: Severity,
  what: string,
  doNext: string,
): Finding {
  return {
    id: severity === "critical" ? "certificate-expired" : "certificate-expiring",
    severity,
    node,
    what,
    why: "with an expired certificate, neither clients nor the other nodes can connect to the node",
    doNext,
  };
}
