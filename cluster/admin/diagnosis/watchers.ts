import { getPeerHost } from "../../../lib/address.js";
import type { NodeStatusReply } from "../../../proto/nodeStatus.js";
import type { Finding } from "../apiTypes.js";

/** Reports clients that have stopped reading the events of a watch. */
export function watcherFindings({ id, status: { Load } }: NodeStatusReply): Finding[] {
  if (Load === null || Load.StalledWatchers === 0) return [];
  const { StalledWatchers: count, StalledWatcherMs, StalledWatcherPeer: peer } = Load;
  const subject = peer === "" ? "a client" : `the client ${peer}`;
  const port = peer.slice(peer.lastIndexOf(":") + 1);
  const locate =
    peer === ""
      ? 'Run "mprpc doctor" as an administrator to see the client address'
      : `To find the process, run "ss -tnp sport = :${port}" on ${getPeerHost(peer)}`;
  return [
    {
      id: "watcher-stalled",
      severity: "warning",
      node: id,
      what: `${count === 1 ? "A watcher" : `${count} watchers`} on node ${id} ${count === 1 ? "is" : "are"} not reading events`,
      why: `${subject} has not read its pending events for ${Math.round(StalledWatcherMs / 1000)} s. Its view is stale, and it will miss events if they are compacted first. Other clients are not affected`,
      remedy: `Fix the application to consume the events or cancel the watch. ${locate}`,
    },
  ];
}
