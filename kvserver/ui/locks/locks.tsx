import { formatDuration, formatExactDuration } from "../../../lib/duration.js";
import {
  maxListed,
  type LeaseList,
  type LeaseView,
  type LockHolder,
} from "../../api/admin/storeApiTypes.js";
import { usePolled } from "../api.js";
import { Card } from "../card.js";
import { count, counted } from "../format.js";
import { encodeKey } from "../keys/base64.js";
import { useSavedScroll } from "../place.js";
import { RequestStatus } from "../requestFailure.js";
import { linkTo } from "../route.js";
import { Table } from "../table.js";
import { TimeLeft } from "../time.js";

const pollMs = 2000;

export function Locks({ isStale }: { readonly isStale: boolean }) {
  const { value, error } = usePolled<LeaseList>("api/leases", pollMs);
  useSavedScroll(value !== null);
  const status = <RequestStatus value={value} error={error} />;
  if (value === null) return status;
  const { leases, watchers, showsAll } = value;
  const held = leases.flatMap((lease) =>
    lease.locks.flatMap(({ holder, ...lock }) => (holder ? [{ lease, holder, ...lock }] : [])),
  );
  // Exclude the leases that only serve a lock. Waiters are counted in the lock's row.
  const others = leases.filter(({ keys, locks }) => keys.length > 0 || locks.length === 0);
  others.sort((a, b) => Number(a.hasOnlyReservedKeys) - Number(b.hasOnlyReservedKeys));
  const mayOmitKeys = leases.some(mayHaveMoreKeys);
  const isComplete = value.omittedCount === 0 && !mayOmitKeys && showsAll;
  const watcherLimit =
    watchers.length < maxListed.watchers
      ? ""
      : `; the ${count(maxListed.watchers)} with the most lag`;
  const hasOwners = showsAll && leases.some(({ owner }) => owner !== "");
  const ownerColumn = hasOwners ? ["User"] : [];
  const getOwnerCell = ({ owner }: LeaseView) => (hasOwners ? [owner || "–"] : []);
  // Only the leader expires leases, so a node without one can't tell how long they have left.
  const formatTimeLeft = ({ leftMs }: LeaseView) =>
    isStale || error !== null ? "unknown" : <TimeLeft ms={leftMs} />;
  return (
    <div class="stack">
      {status}
      {!showsAll && <p class="quiet">Only your own leases and watchers are shown.</p>}
      {value.omittedCount > 0 && (
        <p class="trouble">
          {`Only the oldest leases are shown: ${count(value.omittedCount)} are omitted and may hold locks.`}
        </p>
      )}
      {mayOmitKeys && (
        <p class="quiet">
          {`Only ${maxListed.keysPerLease} keys of each lease are examined, so keys and locks may be missing.`}
        </p>
      )}
      <Card
        title="Locks and elections"
        note="contenders hold or wait; age counts from the holder's request"
        class="locks"
      >
        <Table
          columns={["Name", "Holder", ...ownerColumn, "Age", "Contenders", "Token", "Expires in"]}
          ifEmpty={isComplete ? "No locks are held." : "None of the leases shown holds a lock."}
          rows={held
            .sort((a, b) => b.waiting - a.waiting)
            .map(({ lease, holder, name, waiting }) => ({
              key: name,
              cells: [
                <code>{name}</code>,
                <>
                  {describeHolder(name, holder)}
                  {holder.keyBase64 && (
                    <a class="line" href={linkTo("keys", { key: holder.keyBase64 })}>
                      Show the whole value
                    </a>
                  )}
                  <small class="line">lease {lease.id}</small>
                </>,
                ...getOwnerCell(lease),
                `${holder.isOlder ? "≥ " : ""}${formatDuration(holder.ageMs)}`,
                <a
                  href={linkTo("keys", { prefix: encodeKey(`${name}/`) })}
                  aria-label={`Show the keys of ${counted(waiting + 1, "contender")}`}
                >
                  {count(waiting + 1)}
                </a>,
                count(holder.token),
                formatTimeLeft(lease),
              ],
            }))}
        />
      </Card>
      <Card title="Other leases" class="long-keys">
        <Table
          columns={["Attached keys", "Lease", ...ownerColumn, "TTL", "Expires in"]}
          ifEmpty={isComplete ? "No other leases." : "None to show."}
          rows={others.map((lease) => ({
            key: lease.id,
            cells: [
              renderKeys(lease),
              <code>{lease.id}</code>,
              ...getOwnerCell(lease),
              formatExactDuration(lease.ttlMs),
              formatTimeLeft(lease),
            ],
          }))}
        />
      </Card>
      <Card title="Watchers" note={`on this node${watcherLimit}`} class="long-keys">
        <Table
          columns={["Key ranges", "Client", "User", "Lag (revisions)"]}
          ifEmpty={showsAll ? "No watchers." : "None to show."}
          rows={watchers.map(({ peer, user, ranges, lagRevisions }, at) => ({
            key: `${peer} ${at}`,
            cells: [<Codes texts={ranges} />, peer, user || "–", count(lagRevisions)],
          }))}
        />
      </Card>
    </div>
  );
}

/** A Clerk stores "HOST PID" in the key of a lock. etcd's clients store nothing, and a candidate stores any value. */
function describeHolder(name: string, { value }: LockHolder): string {
  if (value === null) return "(not loaded)";
  return name.includes("locks/") ? value.replace(/^(\S+) (\d+)$/, "$1, PID $2") : value;
}

function mayHaveMoreKeys({ keys, locks }: LeaseView): boolean {
  return keys.length + locks.length >= maxListed.keysPerLease;
}

function renderKeys(lease: LeaseView) {
  if (!lease.hasOnlyReservedKeys || lease.keys.length === 1) return <Codes texts={lease.keys} />;
  const total = `${mayHaveMoreKeys(lease) ? "≥ " : ""}${lease.keys.length} keys`;
  return [<Codes texts={lease.keys.slice(0, 1)} />, <small>{total}</small>];
}

/** Renders each string as code on its own line. */
function Codes({ texts }: { readonly texts: readonly string[] }) {
  return (
    <>
      {texts.length === 0 && "–"}
      {texts.map((text) => (
        <code key={text} class="line">
          {text}
        </code>
      ))}
    </>
  );
}
