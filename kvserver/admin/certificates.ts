import { isBrief, type NodeAnswer } from "../../proto/status.js";
import type { Finding, Severity } from "./api/types.js";

const dayMs = 24 * 3600 * 1000;

/** How to renew the authority of a cluster. */
export const exchange = 'Exchange the authority in the three steps that "mprpc cert --help" shows';

/** How to renew the certificate of a node. */
export function renewal(node: number): string {
  return `Run "mprpc cert node DIR -f NODES -i ${node}", where DIR is the folder with ca.key, and NODES the node list. Copy DIR/node${node} to the machine of node ${node}. The node needs no restart`;
}

/** The other nodes only know that they can't connect to this one. */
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
  const what = isOwn
    ? `The certificate of node ${id}`
    : `An authority that node ${id} trusts (ca.crt)`;
  const doNext = isOwn ? renewal(id) : exchange;
  if (days < 0) return [certificateFinding(id, "critical", `${what} has expired`, doNext)];
  const severity = days < 7 ? "warning" : "notice";
  return [certificateFinding(id, severity, `${what} ends in ${Math.floor(days)} days`, doNext)];
}

function unreadable(node: number): Finding {
  return {
    id: "certificate-unreadable",
    severity: "warning",
    node,
    what: `The certificate files of node ${node} are missing or broken`,
    why: "the node goes on with the old certificate until that expires, and can't start again",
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
    id: severity === "critical" ? "certificate-expired" : "certificate-ends",
    severity,
    node,
    what,
    why: "with an expired certificate, neither clients nor the other nodes can connect to the node",
    doNext,
  };
}
