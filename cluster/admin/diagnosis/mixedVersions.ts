import { isBrief, type NodeStatusReply } from "../../../proto/nodeStatus.js";
import type { Finding } from "../apiTypes.js";

/** Reports nodes that run different releases, or builds of one release that support different cluster versions. */
export function versionFindings(reports: readonly NodeStatusReply[]): Finding[] {
  const detailed = reports.filter(({ status }) => !isBrief(status));
  const supportDiffers = new Set(detailed.map(({ status }) => status.knownVersion)).size > 1;
  const nodesByVersion = new Map<string, number[]>();
  for (const { id, status } of supportDiffers ? detailed : reports) {
    const support = supportDiffers ? ` (up to cluster version ${status.knownVersion})` : "";
    const version = `${status.version || "an unknown version"}${support}`;
    nodesByVersion.set(version, [...(nodesByVersion.get(version) ?? []), id]);
  }
  if (nodesByVersion.size < 2) return [];
  const groups = Array.from(
    nodesByVersion,
    ([version, ids]) => `${version} on ${ids.length === 1 ? "node" : "nodes"} ${ids.join(", ")}`,
  );
  return [
    {
      id: "mixed-versions",
      severity: "notice",
      what: "Nodes are running different software versions",
      why: `${groups.join("; ")}. This is expected only during a rolling upgrade: new features stay disabled until all nodes support them`,
      remedy:
        'Upgrade the remaining nodes one at a time (see "npx mprpc-raft docs cluster upgrading-a-cluster")',
    },
  ];
}
