import { getPeerHost } from "../../../lib/address.js";
import type { NodeStatusReply } from "../../../proto/nodeStatus.js";
import type { Finding } from "../apiTypes.js";

/** Reports clients that have stopped reading the events of a watch. */
export function watcherFindings({ id, status: { load } }: NodeStatusReply): Finding[] {
  if (load === null || load.stalledWatchers === 0) return [];
  const { stalledWatchers: count, stalledWatcherMs, stalledWatcherPeer: peer } = load;
  const subject = peer === "" ? "a client" : `the client ${peer}`;
  const port = peer.slice(peer.lastIndexOf(":") + 1);
  const locate =
    peer === ""
      ? 'Run "npx mprpc-raft doctor" as an administrator to see the client address'
      : `To find the process, run "ss -tnp sport = :${port}" on ${getPeerHost(peer)}`;
  return [
    {
      id: "watcher-stalled",
      severity: "warning",
      node: id,
      what: `${count === 1 ? "A watcher" : `${count} watchers`} on node ${id} ${count === 1 ? "is" : "are"} not reading events`,
      why: `${subject} has not read its pending events for ${Math.round(stalledWatcherMs / 1000)} s. Its view is stale, and it will miss events if they are compacted first. Other clients are not affected`,
      remedy: `Fix the application to consume the events or cancel the watch. ${locate}`,
    },
  ];
}
