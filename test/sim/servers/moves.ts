import { isDeepStrictEqual } from "node:util";
import type { Members } from "../../../raft/core/index.js";
import { getRemainingIds } from "../memberChanges.js";
import type { SimCluster } from "../simCluster.js";
import type { SimServer } from "./simServer.js";

/** Average number of membership changes per address change. Address changes are rarer because they restart a server. */
const changesPerMove = 3;
/** How often the leader checks for new addresses. */
const updateIntervalMs = 200;

/** Changes server addresses at random. The leader records the new addresses in the log, as `KvNode` does. */
export function startMoves(cluster: SimCluster<SimServer>): void {
  const { clock, tuning, invariants, kind, memberChanges } = cluster;
  const prng = cluster.operatorPrng.fork();
  const moveLater = (): void => {
    clock.after(prng.between(0, changesPerMove * tuning.members.maxIntervalMs), () => {
      if (memberChanges.isStopped) return;
      const server = prng.pick(cluster.members);
      const { committed, inUse } = invariants.members;
      const mayMove = inUse.every((record) =>
        kind.canClientsReach(getRemainingIds(record.members).filter((id) => id !== server.id)),
      );
      // Clients can't discover addresses until the log contains a membership entry.
      if (committed.index > 0 && mayMove) server.move();
      moveLater();
    });
  };
  const logAddresses = (): void => {
    // Raft rejects the change while another one is in progress.
    for (const server of cluster.members) {
      if (server.core?.role !== "leader") continue;
      const { record } = server.core.log.configurations.newest.value;
      const next = withCurrentAddresses(cluster, record);
      if (record.index > 0 && next !== record) server.changeMembers(next);
    }
    clock.after(updateIntervalMs, logAddresses);
  };
  moveLater();
  logAddresses();
}

/** Returns `members` itself if no address has changed. */
export function withCurrentAddresses({ kind }: SimCluster<SimServer>, members: Members): Members {
  const moved = members.members.map((it) => ({ ...it, addresses: kind.getAddresses(it.id) }));
  return isDeepStrictEqual(moved, members.members) ? members : { ...members, members: moved };
}
