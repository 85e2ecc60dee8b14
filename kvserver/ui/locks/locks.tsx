import { formatExactDuration } from "../../../lib/duration.js";
import { maxListed, type LeaseList, type LeaseView } from "../../api/admin/storeApiTypes.js";
import { usePolled } from "../api.js";
import { Card } from "../card.js";
import { Command } from "../command.js";
import { count, counted } from "../format.js";
import { encodeKey } from "../keys/base64.js";
import { useSavedScroll } from "../place.js";
import { RequestStatus } from "../requestFailure.js";
import { linkTo } from "../route.js";
import { Table } from "../table.js";
import { TimeLeft } from "../time.js";
import { ContenderName, formatAge } from "./contenders.js";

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
          <ListLocks />
        </p>
      )}
      {mayOmitKeys && (
        <p class="quiet">
          {`Only ${maxListed.keysPerLease} keys of each lease are examined, so keys and locks may be missing.`}
          {value.omittedCount === 0 && <ListLocks />}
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
                <ContenderName lock={name} contender={holder} />,
                ...getOwnerCell(lease),
                formatAge(holder),
                <a
                  href={linkTo("locks", { lock: encodeKey(name) })}
                  aria-label={`Show ${counted(waiting + 1, "contender")}`}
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

function ListLocks() {
  return (
    <>
      {" "}
      To list the keys of all locks, run this, with a lock's namespace before <code>locks/</code> if
      it has one:
      <Command words={["kv", "list", ".mprpc/locks/"]} />
    </>
  );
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
