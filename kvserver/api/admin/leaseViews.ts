import { isQueueKey } from "../../../clerk/locks/waitQueue.js";
import { prefixes, queuesPrefix } from "../../../clerk/recipes/queue/keys.js";
import { toPromise } from "../../../cluster/requestError.js";
import { toHex, toLatin1 } from "../../../lib/bytes.js";
import { prefixRange, reservedRange, type Range } from "../../../proto/keyValue.js";
import { decodeEntries } from "../../../proto/keyValueCodecs.js";
import { createRead } from "../../../proto/keyValueParts.js";
import type { FrontEndParts } from "../../requests/serviceParts.js";
import { KeyRanges } from "../../state/users/keyRanges.js";
import type { User } from "../../state/users/users.js";
import { type LeaseInfo, type LeaseListing } from "../../store.js";
import { oldestFirst, readContenders } from "./contenders.js";
import { formatRange, readRanges, type StoreCaller } from "./keyBrowser.js";
import { formatKey } from "./keyText.js";
import { maxListed, type LeaseList, type LeaseView, type WatcherView } from "./storeApiTypes.js";

type Server = Pick<FrontEndParts, "store" | "watches" | "access" | "compactor">;

const query = { maxLeases: maxListed.leases, maxKeysPerLease: maxListed.keysPerLease, stale: true };
const reserved = new KeyRanges([reservedRange]);
/** The key of a job queue's worker ends in its lease ID, like the key of a lock. */
const workerKeyPattern = new RegExp(`${queuesPrefix}[^/]+/${prefixes.workers}[^/]+$`);

/** Lists locks, other leases, and this node's watchers. */
export async function listLeases(server: Server, caller: StoreCaller): Promise<LeaseList> {
  const { store } = server;
  const { leases, omittedCount } = await toPromise<LeaseListing>((done) =>
    store.describeLeases(query, caller.controller, done),
  );
  return {
    leases: await toLeaseViews(server, caller, leases),
    omittedCount,
    watchers: watcherViews(server, caller.user),
    showsAll: caller.user.isAdmin,
  };
}

/** Reads the queue of each lock that a lease has joined, because the other contenders' leases may not be listed. */
async function toLeaseViews(
  server: Server,
  caller: StoreCaller,
  leases: readonly LeaseInfo[],
): Promise<LeaseView[]> {
  const { user, controller } = caller;
  const isLockKey = (key: Uint8Array, id: Uint8Array): boolean =>
    isQueueKey(key, id) &&
    !workerKeyPattern.test(toLatin1(key)) &&
    user.read.includes(getQueue(key));
  const lockKeys = leases.flatMap(({ id, keys }) => keys.filter((key) => isLockKey(key, id)));
  const queues = new Map(lockKeys.map((key) => [getQueueId(key), getQueue(key)]));
  const oldest = { ...oldestFirst, limit: 1 };
  const reads = [...queues.values()].map((range) => ({ ...createRead(), ...range, ...oldest }));
  const results = reads.length === 0 ? [] : await readRanges(server.store, controller, reads);
  const counts = new Map([...queues.keys()].map((queue, at) => [queue, results[at]!.count]));
  const heads = decodeEntries(results.flatMap(({ chunks }) => chunks));
  const contenders = await readContenders(server, caller, heads);
  const holders = new Map(heads.map(({ key }, at) => [toLatin1(key), contenders[at]!]));
  return leases.map(({ id, owner, ttlMs, leftMs, keys }) => ({
    id: toHex(id),
    owner,
    ttlMs,
    leftMs,
    keys: keys.filter((key) => !isLockKey(key, id)).map((key) => formatKey(key)),
    hasOnlyReservedKeys: keys.length > 0 && keys.every((key) => reserved.includes(createRead(key))),
    locks: keys
      .filter((key) => isLockKey(key, id))
      .map((key) => {
        const holder = holders.get(toLatin1(key)) ?? null;
        return {
          name: formatKey(getQueue(key).key.subarray(0, -1)),
          waiting: Math.max(0, counts.get(getQueueId(key))! - 1),
          holder,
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
    lagRevisions: watches.getLag(watcher),
    isReserved: watcher.request.ranges.every((range) => reserved.includes(range)),
  }));
  return watchers
    .filter(({ name }) => user.isAdmin || name === user.name)
    .sort((a, b) => b.lagRevisions - a.lagRevisions || Number(a.isReserved) - Number(b.isReserved))
    .slice(0, maxListed.watchers)
    .map(({ watcher, name, lagRevisions }) => ({
      peer: watcher.controller.peer,
      user: name,
      ranges: watcher.request.ranges.map(formatRange),
      lagRevisions,
    }));
}
