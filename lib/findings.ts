/** Findings about speed or load. An import, a large store's start or a slow laptop causes them, and they pass by themselves. */
export const loadFindingIds = [
  "apply-slow",
  "client-flood",
  "disk-slow",
  "history-short",
  "many-elections",
  "node-behind",
  "node-busy",
  "node-joining",
  "node-loading",
  "watcher-stalled",
] as const;

/** All other findings. */
export const faultFindingIds = [
  "address-shared",
  "alarm-raised",
  "apply-stuck",
  "backup-failed",
  "cannot-connect",
  "certificate-expired",
  "certificate-expiring",
  "certificate-unreadable",
  "clock-skew",
  "clusters-differ",
  "connections-full",
  "cpp-nodes",
  "data-full",
  "disk-full",
  "links-broken",
  "mixed-versions",
  "no-leader",
  "node-cut-off",
  "node-down",
  "node-stalled",
  "node-unreachable",
  "node-waiting",
  "replicas-differ",
  "roles-not-enforced",
  "snapshot-failed",
  "split-brain",
  "status-denied",
  "unreachable",
  "users-without-tls",
  "writes-stalled",
] as const;

/** A problem that a diagnosis or a warning can report. Each is a heading in docs/guides/troubleshooting.md. */
export type FindingId = (typeof loadFindingIds | typeof faultFindingIds)[number];

/** Returns the command that prints a finding's entry in the troubleshooting guide. */
export function getDocsCommand(id: FindingId): string {
  return `npx mprpc-raft docs troubleshooting ${id}`;
}

/** Ends a warning with a reference to that entry. */
export function withDocsHint(text: string, id: FindingId): string {
  return `${text}. See "${getDocsCommand(id)}"`;
}
