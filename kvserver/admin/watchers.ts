import { getPeerHost } from "../../lib/address.js";
import type { NodeStatusReply } from "../../proto/status.js";
import type { Finding } from "./api/types.js";

/** Reports clients that have stopped reading the events of a watch. */
export function watcherFindings({ id, status: { Load } }: NodeStatusReply): Finding[] {
  if (Load === null || Load.StalledWatchers === 0) return [];
  const { StalledWatchers: count, StalledWatcherMs, StalledWatcherPeer: peer } = Load;
  const subject = peer === "" ? "a client" : `the client ${peer}`;
  const port = peer.slice(peer.lastIndexOf(":") + 1);
  const locate =
    peer === ""
      ? 'An administrator sees its address in "mprpc doctor"'
      : `On ${getPeerHost(peer)}, "ss -tnp sport = :${port}" shows the process`;
  return [
    {
      id: "watcher-stalled",
      severity: "warning",
      node: id,
      what: `${count === 1 ? "A watcher" : `${count} watchers`} on node ${id} ${count === 1 ? "is" : "are"} not reading events`,
      why: `${subject} has left events unread for ${Math.round(StalledWatcherMs / 1000)} s. Its application works with stale data, and misses events once the history is compacted. Other clients are not affected`,
      remedy: `Make the application consume or cancel its watch. ${locate}`,
    },
  ];
}
