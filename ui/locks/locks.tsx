import type { LeaseList } from "../../kvserver/admin/api/types.js";
import { count, span } from "../format.js";
import { usePolled } from "../api.js";
import { Table } from "../table.js";

const pollMs = 2000;

export function Locks() {
  const { value, error } = usePolled<LeaseList>("api/leases", pollMs);
  if (value === null)
    return <p class={error === null ? "quiet" : "trouble"}>{error ?? "Loading…"}</p>;
  const locks = value.leases.filter(({ isLock }) => isLock);
  // Exclude the leases of lock waiters, which are counted in the lock's row.
  const others = value.leases.filter(
    ({ isLock, id, keys }) => !isLock && keys.every((key) => getLockName(key, id) === key),
  );
  const isComplete = value.omittedCount === 0 && value.showsAllLeases;
  return (
    <>
      {!value.showsAllLeases && (
        <p class="quiet">Leases are shown only for keys you have permission to read.</p>
      )}
      {value.omittedCount > 0 && (
        <p class="trouble">
          {`Only the oldest leases are shown: ${count(value.omittedCount)} are omitted and may hold locks.`}
        </p>
      )}
      <section class="leases">
        <h2>Locks</h2>
        <Table
          columns={["Lock", "Waiters", "Expires", "Lease"]}
          ifEmpty={isComplete ? "No locks are held." : "None of the leases shown holds a lock."}
          rows={locks
            .toSorted((a, b) => b.waiting - a.waiting)
            .map(({ id, keys, waiting, leftMs }) => ({
              key: id,
              cells: [
                <Codes texts={keys.map((key) => getLockName(key, id))} />,
                count(waiting),
                formatExpiry(leftMs),
                <code>{id}</code>,
              ],
            }))}
        />
      </section>
      <section class="leases">
        <h2>Other leases</h2>
        <Table
          columns={["Attached keys", "Expires", "Lease"]}
          ifEmpty={isComplete ? "No other leases." : "None to show."}
          rows={others.map(({ id, keys, leftMs }) => ({
            key: id,
            cells: [<Codes texts={keys} />, formatExpiry(leftMs), <code>{id}</code>],
          }))}
        />
      </section>
      <section>
        <h2>Watchers on this node</h2>
        {!value.showsAllWatchers && (
          <p class="quiet">Only administrators see the watchers of other users.</p>
        )}
        <Table
          columns={["Client", "User", "Key ranges", "Lag (revisions)"]}
          ifEmpty={value.showsAllWatchers ? "No watchers." : "None to show."}
          rows={value.watchers.map(({ peer, user, ranges, lagRevisions }, at) => ({
            key: `${peer} ${at}`,
            cells: [peer, user || "–", <Codes texts={ranges} />, count(lagRevisions)],
          }))}
        />
      </section>
    </>
  );
}

/** Returns the lock name. The Clerk appends the lease ID to it to form each contender's key. */
function getLockName(key: string, lease: string): string {
  return key.endsWith(`/${lease}`) ? key.slice(0, -lease.length - 1) : key;
}

function formatExpiry(leftMs: number | null): string {
  return leftMs === null ? "known only to the leader" : `in ${span(leftMs)}`;
}

/** Renders each string as code on its own line. */
function Codes({ texts }: { readonly texts: readonly string[] }) {
  return (
    <>
      {texts.map((text) => (
        <code key={text} class="line">
          {text}
        </code>
      ))}
    </>
  );
}
