import type { KeyVersion, KeyView } from "../../kvserver/api/admin/types.js";
import { bytes, count, counted, span } from "../format.js";
import { usePolled } from "../api.js";

const pollMs = 2000;

interface KeyDetailsProps {
  readonly keyBase64: string;
  readonly backLink: string;
}

export function KeyDetails({ keyBase64, backLink }: KeyDetailsProps) {
  const { value: view, error } = usePolled<KeyView>(`api/key?key=${keyBase64}`, pollMs);
  return (
    <section class="key" aria-live="off">
      <a class="back" href={backLink}>
        Back to the list
      </a>
      {error !== null && <p class="trouble">{error}</p>}
      {view !== null && <Details view={view} />}
    </section>
  );
}

function Details({ view }: { readonly view: KeyView }) {
  const { revision, createRevision, version, valueBytes, ttlMs, lease, history } = view;
  const older = history?.filter((one) => one.revision < revision);
  return (
    <>
      <h2>
        <code>{view.key}</code>
      </h2>
      <p class="quiet">
        {bytes(valueBytes)}, written {counted(version, "time")} since revision{" "}
        {count(createRevision)}, last at {count(revision)}
        {ttlMs !== null && `, expires in ${span(ttlMs)}`}
        {lease !== null && `, attached to lease ${lease}`}
      </p>
      <Value text={view.value} isTruncated={view.isTruncated} />
      <h3>Previous values</h3>
      {older?.map((one) => (
        <Version key={one.revision} version={one} />
      ))}
      <p class="quiet">
        {older === undefined && "Unavailable: the node is busy, or you have reached a rate limit."}
        {older?.length === 0 && "None. "}
        {view.historyFloor > 1 &&
          `Revisions before ${count(view.historyFloor)} have been compacted.`}
      </p>
    </>
  );
}

function Version({ version: { revision, value, isTruncated } }: { readonly version: KeyVersion }) {
  if (value === null) return <p>Deleted at revision {count(revision)}</p>;
  return (
    <details>
      <summary>
        <span class="quiet">{count(revision)}</span> <code>{value.slice(0, 200)}</code>
      </summary>
      <Value text={value} isTruncated={isTruncated} />
    </details>
  );
}

function Value({ text, isTruncated }: { readonly text: string; readonly isTruncated: boolean }) {
  return (
    <>
      <pre tabIndex={0}>{text}</pre>
      {isTruncated && <p class="quiet">The value is truncated.</p>}
    </>
  );
}
