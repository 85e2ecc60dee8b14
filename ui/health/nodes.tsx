import type { NodeView, Overview } from "../../cluster/admin/types.js";
import { bytes, count, latency, span } from "../format.js";
import { Table } from "../table.js";

export function Nodes({ overview }: { readonly overview: Overview }) {
  const { nodes, nowMs, findings } = overview;
  const isCustom = overview.stateMachine !== null;
  return (
    <section class="nodes">
      <h2>Nodes</h2>
      <Table
        columns={[
          "Node",
          "Role",
          "Lag",
          ...(isCustom ? ["Unapplied"] : []),
          "Fsync p99",
          "Disk free",
          "Process memory",
          "Uptime",
          "Version",
        ]}
        rows={nodes.map((node) => ({
          key: `${node.id}`,
          hasTrouble: !node.reachable,
          cells: [
            <Name
              node={node}
              hasTrouble={findings.some((one) => one.node === node.id && one.severity !== "notice")}
            />,
            !node.reachable ? "unreachable" : node.role,
            count(node.lagEntries),
            ...(isCustom ? [count(node.unappliedEntries)] : []),
            latency(node.syncP99Ms),
            bytes(node.diskFreeBytes),
            bytes(node.memoryBytes),
            node.startedMs > 0 ? span(nowMs - node.startedMs) : "–",
            node.version || "–",
          ],
        }))}
      />
    </section>
  );
}

interface NameProps {
  readonly node: NodeView;
  readonly hasTrouble: boolean;
}

function Name({ node: { id, addresses, isSelf }, hasTrouble }: NameProps) {
  return (
    <>
      <b class={hasTrouble ? "trouble" : ""}>{id}</b>{" "}
      <span class="quiet">{isSelf ? "this node" : addresses.join(", ")}</span>
    </>
  );
}
