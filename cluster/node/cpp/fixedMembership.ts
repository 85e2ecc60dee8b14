/** How a node starts in a cluster with C++ nodes. Such a cluster has no ID, and its members are those in the config file. */

import type { Environment, Timer } from "../../../lib/environment.js";
import { StorageError } from "../../../lib/files/storageError.js";
import type { Logger } from "../../../lib/logger.js";
import type { Raft } from "../../../raft/raft.js";
import { findClusterId } from "../../identity/memberFile.js";
import { adviseNewCluster } from "../../newClusterAdvice.js";
import type { DirectoryRules } from "../nodeStorage.js";

const adviceIntervalMs = 5_000;

/** These rules ignore the cluster in the member file, so a migration can be rolled back until it has reached the log. */
export const cppDirectoryRules: DirectoryRules = {
  readIdentity: async () => null,
  votesWhileEmpty: (newNode) => newNode === "newCluster",
  chooseMembers({ directory, recovered, mode }) {
    if (findClusterId(recovered) === undefined)
      return { members: null, mustWait: mode === "never" };
    const why = "the cluster has left C++-compatible mode: remove commandCodec=boost";
    throw new StorageError("UNSUPPORTED_FORMAT", why, { file: directory });
  },
};

/** Warns periodically while this node is empty, can't vote and knows no leader that could admit it. */
export function scheduleNewClusterAdvice(raft: Raft, environment: Environment, log: Logger): Timer {
  let cancel = environment.setTimer(adviceIntervalMs, function advise() {
    if (!raft.isJoining || raft.status().lastLogIndex > 0) return;
    if (raft.leaderId === undefined) {
      const problem = "no leader is known, and this node can't vote because it has no data";
      log.warn({ node: raft.id }, `${problem}. ${adviseNewCluster("this node")}`);
    }
    cancel = environment.setTimer(adviceIntervalMs, advise);
  });
  return () => cancel();
}
