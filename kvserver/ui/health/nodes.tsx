import type { Finding, NodeView, Overview } from "../../../cluster/admin/apiTypes.js";
import { formatDuration } from "../../../lib/duration.js";
import { Card } from "../card.js";
import { bytes, count, latency } from "../format.js";
import { Icon } from "../icon.js";
import { Table } from "../table.js";
import { Time } from "../time.js";

export function Nodes({ overview }: { readonly overview: Overview }) {
  const { nodes, nowMs, findings, term, clusterId } = overview;
  const isCustom = overview.stateMachine !== null;
  const termName = overview.staleCause === "noLeader" ? "last known term" : "term";
  return (
    <Card
      title="Nodes"
      class="nodes"
      note={`${termName} ${count(term)}${clusterId && ` · cluster ID ${clusterId}`}`}
    >
      <Table
        columns={[
          "Node",
          "Role",
          "Lag",
          ...(isCustom ? ["Unapplied"] : []),
          "Fsync p99",
          "Disk free",
          "Memory",
          "Uptime",
          "Version",
        ]}
        rows={nodes.map((node) => ({
          key: `${node.id}`,
          cells: [
            <Name node={node} findings={findings} />,
            <Role node={node} />,
            count(node.lagEntries),
            ...(isCustom ? [count(node.unappliedEntries)] : []),
            latency(node.syncP99Ms),
            bytes(node.diskFreeBytes),
            bytes(node.memoryBytes),
            node.startedMs !== null ? (
              <Time atMs={node.startedMs}>{formatDuration(nowMs - node.startedMs)}</Time>
            ) : (
              "–"
            ),
            node.version || "–",
          ],
        }))}
      />
    </Card>
  );
}

interface NameProps {
  readonly node: NodeView;
  readonly findings: readonly Finding[];
}

function Name({ node: { id, addresses, isSelf, reachable }, findings }: NameProps) {
  const worst = findings.find(({ node }) => node === id);
  const severity = reachable ? (worst?.severity ?? "ok") : "critical";
  return (
    <div class="node">
      <Icon name={severity} label={worst?.what ?? (reachable ? "Responding" : "Not responding")} />
      <div>
        <b>Node {id}</b> {isSelf && <small>this node</small>}
        <small class="line">{addresses.join(", ")}</small>
      </div>
    </div>
  );
}

function Role({ node: { role, reachable } }: { readonly node: NodeView }) {
  if (!reachable) return <span class="badge critical">unreachable</span>;
  return role === "leader" ? <span class="badge leader">leader</span> : <>{role}</>;
}
