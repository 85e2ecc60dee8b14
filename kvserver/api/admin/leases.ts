import { toPromise } from "../../../cluster/requestError.js";
import { equalBytes, toHex, toLatin1 } from "../../../lib/bytes.js";
import { prefixRange, SortBy, type Range } from "../../../proto/keyValue.js";
import { decodeEntries } from "../../../proto/keyValueCodecs.js";
import { createRead } from "../../../proto/keyValueParts.js";
import { isQueueKey } from "../../../proto/waitQueue.js";
import type { FrontEndParts } from "../../requests/serviceParts.js";
import type { User } from "../../state/users/users.js";
import { type LeaseInfo, type LeaseListing, type Store } from "../../store.js";
import type { LeaseList, LeaseView, WatcherView } from "./types.js";
import { formatRange, readRanges, toDisplayText, type StoreCaller } from "./keys.js";

type Server = Pick<FrontEndParts, "store" | "watches" | "access">;

const query = { maxLeases: 1_000, maxKeysPerLease: 20, stale: true };
const maxWatchers = 1_000;

/** Lists locks, other leases, and this node's watchers. */
export async function listLeases(server: Server, caller: StoreCaller): Promise<LeaseList> {
  const { store } = server;
  const { leases, omittedCount } = await toPromise<LeaseListing>((done) =>
    store.describeLeases(query, caller.controller, done),
  );
  return {
    leases: await toLeaseViews(store, caller, leases),
    omittedCount,
    watchers: watcherViews(server, caller.user),
    showsAll: caller.user.isAdmin,
  };
}

/** Reads the queue of each lock that a lease has joined, because the other contenders' leases may not be listed. */
async function toLeaseViews(
  store: Store,
  { user, controller }: StoreCaller,
  leases: readonly LeaseInfo[],
): Promise<LeaseView[]> {
  const isLockKey = (key: Uint8Array, id: Uint8Array): boolean =>
    isQueueKey(key, id) && user.read.includes(getQueue(key));
  const lockKeys = leases.flatMap(({ id, keys }) => keys.filter((key) => isLockKey(key, id)));
  const queues = new Map(lockKeys.map((key) => [getQueueId(key), getQueue(key)]));
  const oldest = { sortBy: SortBy.createRevision, limit: 1, keysOnly: true, withCount: true };
  const reads = [...queues.values()].map((range) => ({ ...createRead(), ...range, ...oldest }));
  const results = reads.length === 0 ? [] : await readRanges(store, controller, reads);
  const heads = new Map([...queues.keys()].map((queue, at) => [queue, results[at]!]));
  return leases.map(({ id, owner, ttlMs, leftMs, keys }) => ({
    id: toHex(id),
    owner,
    ttlMs,
    leftMs,
    keys: keys.filter((key) => !isLockKey(key, id)).map((key) => toDisplayText(key)),
    locks: keys
      .filter((key) => isLockKey(key, id))
      .map((key) => {
        const { chunks, count } = heads.get(getQueueId(key))!;
        return {
          name: toDisplayText(getQueue(key).key.subarray(0, -1)),
          isHeld: decodeEntries(chunks).some((first) => equalBytes(first.key, key)),
          waiting: Math.max(0, count - 1),
        };
      }),
  }));
}

function getQueue(lockKey: Uint8Array): Range {
  return prefixRange(lockKey.subarray(0, lockKey.lastIndexOf("/".charCodeAt(0)) + 1));
}

function getQueueId(lockKey: Uint8Array): string {
  return toLatin1(getQueue(lockKey).key);
}

/** Administrators see all watchers, and other users only their own. */
function watcherViews({ watches, access }: Server, user: User): WatcherView[] {
  const watchers = watches.watchers.map((watcher) => ({
    watcher,
    name: access.getUser(watcher.controller).name,
  }));
  return watchers
    .filter(({ name }) => user.isAdmin || name === user.name)
    .slice(0, maxWatchers)
    .map(({ watcher, name }) => ({
      peer: watcher.controller.peer,
      user: name,
      ranges: watcher.request.ranges.map(formatRange),
      lagRevisions: watches.getLag(watcher),
    }));
}
