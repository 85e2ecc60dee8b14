import { toHex, toLatin1, noBytes } from "../../../lib/bytes.js";
import { isPrefixRange, type Range } from "../../../proto/keyValue.js";
import type { AccessControl } from "../../access/accessControl.js";
import type { User } from "../../access/users.js";
import type { KvServer } from "../../kvServer.js";
import { toDisplayText } from "./keys.js";
import type { LeaseList, LeaseView, WatcherView } from "./types.js";

type Store = Pick<KvServer, "machine" | "leaseLeftMs" | "watches"> & {
  readonly access: Pick<AccessControl, "getUser">;
};

const maxLeases = 1_000;
const maxKeysPerLease = 20;
const maxWatchers = 1_000;

/** The holder and waiters of one lock. See clerk/locks/. */
interface LockQueue {
  first: number;
  members: number;
}

/** Lists locks, other leases, and this node's watchers. */
export function listLeases(store: Store, user: User): LeaseList {
  const omittedCount = Math.max(0, store.machine.leases.sharedCount - maxLeases);
  return {
    leases: leaseViews(store, user),
    omittedCount,
    watchers: watcherViews(store, user),
    showsAllLeases: user.read.isAll,
    showsAllWatchers: user.isAdmin,
  };
}

function leaseViews(store: Store, user: User): LeaseView[] {
  const { leases, data } = store.machine;
  const queues = new Map<string, LockQueue>();
  const shown: number[] = [];
  for (const lease of leases.allShared()) if (shown.push(lease) === maxLeases) break;
  const found = shown.map((lease) => {
    const id = toHex(leases.getId(lease));
    const keys: string[] = [];
    let position: { readonly queue: LockQueue; readonly revision: number } | null = null;
    for (const key of leases.getKeys(lease, data)) {
      if (keys.length === maxKeysPerLease) break;
      if (!user.read.includes({ key, end: noBytes })) continue;
      keys.push(toDisplayText(key));
      const text = toLatin1(key);
      if (!text.endsWith(id)) continue;
      const revision = data.newest(key)!.createRevision;
      const queue = queues.get(text.slice(0, -id.length)) ?? { first: Infinity, members: 0 };
      queues.set(text.slice(0, -id.length), queue);
      queue.first = Math.min(queue.first, revision);
      queue.members++;
      position = { queue, revision };
    }
    return { lease, id, keys, position };
  });
  return found
    .filter(({ lease, keys }) => keys.length > 0 || leases.keyCount(lease) === 0)
    .map(({ lease, id, keys, position }) => {
      const isLock = position !== null && position.revision === position.queue.first;
      return {
        id,
        ttlMs: leases.ttlMs(lease),
        leftMs: store.leaseLeftMs(lease),
        keys,
        isLock,
        waiting: isLock ? position.queue.members - 1 : 0,
      };
    });
}

/** Administrators see all watchers, other users only their own, and anonymous users none. */
function watcherViews({ watches, access }: Store, user: User): WatcherView[] {
  const watchers = watches.watchers.map((watcher) => ({
    watcher,
    name: access.getUser(watcher.controller).name,
  }));
  return watchers
    .filter(({ name }) => user.isAdmin || (name !== "" && name === user.name))
    .slice(0, maxWatchers)
    .map(({ watcher, name }) => ({
      peer: watcher.controller.peer,
      user: name,
      ranges: watcher.request.ranges.map(formatRange),
      lagRevisions: watches.getLag(watcher),
    }));
}

/** Formats a range as "key", "prefix*" or "start … end". */
function formatRange({ key, end }: Range): string {
  if (end.length === 0) return toDisplayText(key);
  if (isPrefixRange({ key, end })) return `${toDisplayText(key)}*`;
  return `${toDisplayText(key)} … ${toDisplayText(end)}`;
}
