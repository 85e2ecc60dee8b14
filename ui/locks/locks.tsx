import type { LeaseList, LeaseView } from "../../kvserver/api/admin/types.js";
import { count, span } from "../format.js";
import { usePolled } from "../api.js";
import { Table } from "../table.js";

const pollMs = 2000;

export function Locks() {
  const { value, error } = usePolled<LeaseList>("api/leases", pollMs);
  if (value === null)
    return <p class={error === null ? "quiet" : "trouble"}>{error ?? "Loading…"}</p>;
  const { leases, showsAll } = value;
  const held = leases.flatMap((lease) =>
    lease.locks.filter(({ isHeld }) => isHeld).map((lock) => ({ lease, ...lock })),
  );
  // Exclude the leases that only serve a lock. Waiters are counted in the lock's row.
  const others = leases.filter(({ keys, locks }) => keys.length > 0 || locks.length === 0);
  const isComplete = value.omittedCount === 0 && showsAll;
  const hasOwners = showsAll && leases.some(({ owner }) => owner !== "");
  const leaseColumns = ["Expires", ...(hasOwners ? ["Owner"] : []), "Lease"];
  const getLeaseCells = ({ id, owner, leftMs }: LeaseView) => [
    `in ${span(leftMs)}`,
    ...(hasOwners ? [owner || "–"] : []),
    <code>{id}</code>,
  ];
  return (
    <>
      {!showsAll && <section class="quiet">Only your own leases and watchers are shown.</section>}
      {value.omittedCount > 0 && (
        <p class="trouble">
          {`Only the oldest leases are shown: ${count(value.omittedCount)} are omitted and may hold locks.`}
        </p>
      )}
      <section class="leases">
        <h2>Locks</h2>
        <Table
          columns={["Lock", "Waiters", ...leaseColumns]}
          ifEmpty={isComplete ? "No locks are held." : "None of the leases shown holds a lock."}
          rows={held
            .sort((a, b) => b.waiting - a.waiting)
            .map(({ lease, name, waiting }) => ({
              key: name,
              cells: [<code>{name}</code>, count(waiting), ...getLeaseCells(lease)],
            }))}
        />
      </section>
      <section class="leases">
        <h2>Other leases</h2>
        <Table
          columns={["Attached keys", ...leaseColumns]}
          ifEmpty={isComplete ? "No other leases." : "None to show."}
          rows={others.map((lease) => ({
            key: lease.id,
            cells: [<Codes texts={lease.keys} />, ...getLeaseCells(lease)],
          }))}
        />
      </section>
      <section>
        <h2>Watchers on this node</h2>
        <Table
          columns={["Client", "User", "Key ranges", "Lag (revisions)"]}
          ifEmpty={showsAll ? "No watchers." : "None to show."}
          rows={value.watchers.map(({ peer, user, ranges, lagRevisions }, at) => ({
            key: `${peer} ${at}`,
            cells: [peer, user || "–", <Codes texts={ranges} />, count(lagRevisions)],
          }))}
        />
      </section>
    </>
  );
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
