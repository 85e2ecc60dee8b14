/**
 * The advice for empty nodes in C++-compatible mode that know no leader. A C++ node leaves term 0 as soon as it starts,
 * so only the operator can tell a new cluster from one whose nodes have lost their disks. See `Joining`.
 */
export function adviseNewCluster(nodes: string): string {
  return `If the cluster is new, restart ${nodes} with --new-cluster. If it has ever held data, that flag can lose acknowledged writes: start the nodes that have the data instead (see "npx mprpc-raft docs reference/interop starting-a-new-cluster")`;
}
