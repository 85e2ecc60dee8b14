import { useMemo, useState } from "preact/hooks";
import { maxListed, type KeyVersion, type KeyView } from "../../api/admin/storeApiTypes.js";
import { usePolled } from "../api.js";
import { bytes, count, span } from "../format.js";
import { Problem } from "../problem.js";
import { formatJson } from "./json.js";

const pollMs = 2000;

interface KeyDetailsProps {
  readonly keyBase64: string;
  readonly backLink: string;
}

export function KeyDetails({ keyBase64, backLink }: KeyDetailsProps) {
  const { value: view, error } = usePolled<KeyView>(`api/key?key=${keyBase64}`, pollMs);
  return (
    <section class="card key" aria-label="Selected key">
      <a class="back" href={backLink}>
        ← Back to the list
      </a>
      {error !== null && <Problem text={error} />}
      {view !== null && <Details view={view} />}
    </section>
  );
}

function Details({ view }: { readonly view: KeyView }) {
  const { revision, createRevision, version, valueBytes, ttlMs, lease, history } = view;
  const older = history?.filter((one) => one.revision < revision);
  const facts = {
    "Value size": bytes(valueBytes),
    Version: count(version),
    "Created at revision": count(createRevision),
    "Modified at revision": count(revision),
    ...(ttlMs !== null && { "Expires in": span(ttlMs) }),
    ...(lease !== null && { Lease: lease }),
  };
  return (
    <>
      <h2>
        <code>{view.key}</code>
      </h2>
      <dl class="facts">
        {Object.entries(facts).map(([name, text]) => (
          <div key={name}>
            <dt>{name}</dt>
            <dd>{text}</dd>
          </div>
        ))}
      </dl>
      <Value text={view.value} isTruncated={view.isTruncated} />
      <h3>Previous values</h3>
      {older?.map((one) => (
        <Version key={one.revision} version={one} />
      ))}
      <p class="quiet">
        {older === undefined && "Unavailable: the node is busy."}
        {older?.length === 0 && "None. "}
        {history?.length === maxListed.versions &&
          `Only the latest ${maxListed.versions} versions are shown. `}
        {view.historyFloor > 1 &&
          `Revisions before ${count(view.historyFloor)} have been compacted.`}
      </p>
    </>
  );
}

function Version({ version: { revision, value, isTruncated } }: { readonly version: KeyVersion }) {
  if (value === null) return <p class="deleted">Deleted at revision {count(revision)}</p>;
  return (
    <details>
      <summary>
        <span class="quiet">Revision {count(revision)}</span> <code>{value.slice(0, 200)}</code>
      </summary>
      <Value text={value} isTruncated={isTruncated} />
    </details>
  );
}

function Value({ text, isTruncated }: { readonly text: string; readonly isTruncated: boolean }) {
  const json = useMemo(() => formatJson(text), [text]);
  const [isRaw, setIsRaw] = useState(false);
  return (
    <div class="value">
      {json !== null && (
        <button onClick={() => setIsRaw(!isRaw)}>{isRaw ? "Format JSON" : "Show raw"}</button>
      )}
      <pre tabIndex={0}>{isRaw ? text : (json ?? text)}</pre>
      {isTruncated && <p class="quiet">The value is truncated.</p>}
    </div>
  );
}
