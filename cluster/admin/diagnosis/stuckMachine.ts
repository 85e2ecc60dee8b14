import { type NodeStatusReply, type ServerStatus } from "../../../proto/nodeStatus.js";
import { isBehind, isStuck } from "../../status/applyLag.js";
import type { Finding } from "../apiTypes.js";

export function snapshotFindings({ id, status: { snapshotProblem } }: NodeStatusReply): Finding[] {
  if (!snapshotProblem) return [];
  return [
    {
      id: "snapshot-failed",
      severity: "warning",
      node: id,
      what: `The last snapshot of node ${id} failed`,
      why: `${snapshotProblem}. No data is lost, but the log grows until the disk is full, and backups fail`,
      remedy: 'Correct the state machine\'s "snapshot" method, and deploy it',
    },
  ];
}

/**
 * Reports a state that is still loading, and a custom state machine that does not keep up with the log. Neither shows
 * up as replication lag, because Raft does not wait for the state machine.
 */
export function lagFindings({ id, status }: NodeStatusReply): Finding[] {
  if (!isBehind(status)) return status.loading ? [describeLoading(id, status)] : [];
  const { commitIndex, lastApplied, load } = status;
  const count = commitIndex - lastApplied;
  const entries = `${count.toLocaleString("en-US")} committed ${count === 1 ? "entry is" : "entries are"}`;
  const why = `${entries} not applied after at least ${Math.round(load!.applyLagMs / 1000)} s. Proposals and read barriers on this node have to wait, and the node stops if the backlog keeps growing`;
  if (isStuck(status))
    return [
      {
        id: "apply-stuck",
        severity: "critical",
        node: id,
        what: `The state machine of node ${id} is stuck`,
        why,
        remedy:
          'Check whether the application blocks its event loop, or whether "apply", "snapshot", "restore" or "hash" waits for something, such as a proposal or the network. Then restart the instance',
      },
    ];
  return [
    {
      id: "apply-slow",
      severity: "warning",
      node: id,
      what: `The state machine of node ${id} is behind the log`,
      why,
      remedy: 'Propose fewer commands, make "apply" faster, or move other work off the main thread',
    },
  ];
}

function describeLoading(id: number, { loading, role }: ServerStatus): Finding {
  return {
    id: "node-loading",
    severity: role === "leader" ? "critical" : "warning",
    node: id,
    what: `Node ${id} is ${loading}`,
    why: "it has just started, or has received a snapshot. It votes and stores new entries, but requests to it have to wait",
    remedy: "Wait for it to finish before you restart another node",
  };
}
