import { useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { parseKey } from "../../api/admin/keyText.js";
import { maxListed, type KeyVersion, type KeyView } from "../../api/admin/storeApiTypes.js";
import { usePolled } from "../api.js";
import { Command } from "../command.js";
import { isVisible } from "../focus.js";
import { bytes, count } from "../format.js";
import { PausedList } from "../pausedList.js";
import { RequestStatus } from "../requestFailure.js";
import { TimeLeft } from "../time.js";
import { decodeKey, maxQueryLength } from "./base64.js";
import { formatJson } from "./json.js";

const pollMs = 2000;

interface KeyDetailsProps {
  readonly keyBase64: string;
  readonly backLink: string;
}

export function KeyDetails({ keyBase64, backLink }: KeyDetailsProps) {
  const back = useRef<HTMLAnchorElement>(null);
  useLayoutEffect(() => {
    // On a narrow screen, the details replace the list.
    if (!isVisible(back.current!)) return;
    scrollTo(0, 0);
    back.current!.focus();
  }, []);
  return (
    <section class="card key" aria-label="Selected key">
      <a ref={back} class="back" href={backLink}>
        ← Back to the list
      </a>
      <h2>
        <code>{decodeKey(keyBase64)}</code>
      </h2>
      {keyBase64.length > maxQueryLength ? (
        <>
          <p class="trouble">
            This key has {count(Math.floor((keyBase64.length * 3) / 4))} bytes, which is too long
            for the URL of a request. Read its value with this command, after replacing KEY.
          </p>
          <p>
            <Command words={["kv", "get"]} flags={["--"]} operands={["KEY"]} />
          </p>
        </>
      ) : (
        <Details keyBase64={keyBase64} />
      )}
    </section>
  );
}

function Details({ keyBase64 }: { readonly keyBase64: string }) {
  const { value: view, error } = usePolled<KeyView>(`api/key?key=${keyBase64}`, pollMs);
  return (
    <>
      <RequestStatus value={view} error={error} />
      {view !== null && (
        <div>
          <Current view={view} />
          <History view={view} />
        </div>
      )}
    </>
  );
}

function Current({ view }: { readonly view: KeyView }) {
  const { value, revision, createRevision, version, valueBytes, ttlMs, lease } = view;
  if (value === null) return <p class="deleted">This key does not exist.</p>;
  const facts = {
    "Value size": bytes(valueBytes),
    Version: count(version),
    "Created at revision": count(createRevision),
    "Modified at revision": count(revision),
    ...(ttlMs !== null && { "Expires in": <TimeLeft ms={ttlMs} /> }),
    ...(lease !== null && { Lease: lease }),
  };
  return (
    <>
      <dl class="facts">
        {Object.entries(facts).map(([name, text]) => (
          <div key={name}>
            <dt>{name}</dt>
            <dd>{text}</dd>
          </div>
        ))}
      </dl>
      <Value text={value} />
      {view.isTruncated && <Truncated view={view} />}
    </>
  );
}

function History({ view }: { readonly view: KeyView }) {
  const { history } = view;
  const older = history?.filter(({ revision }) => view.value === null || revision < view.revision);
  return (
    <>
      <h3>Previous values</h3>
      <div data-list>
        <PausedList
          items={older ?? []}
          getId={({ revision }) => revision}
          render={(one) => <Version key={one.revision} view={view} version={one} />}
        />
      </div>
      <p class="quiet">
        {older?.length === 0 && "None. "}
        {history?.length === maxListed.versions &&
          `Only the latest ${maxListed.versions} versions are shown. `}
        {history === null ? "Unavailable: the node is busy." : view.historyReach}
      </p>
    </>
  );
}

interface VersionProps {
  readonly view: KeyView;
  readonly version: KeyVersion;
}

function Version({ view, version: { revision, value, isTruncated } }: VersionProps) {
  if (value === null) return <p class="deleted">Deleted at revision {count(revision)}</p>;
  return (
    <details>
      <summary>
        <span class="quiet">Revision {count(revision)}</span>{" "}
        {value === "" ? "(empty)" : <code>{showReturns(value.slice(0, 200))}</code>}
      </summary>
      <Value text={value} />
      {isTruncated && <Truncated view={view} revision={revision} />}
    </details>
  );
}

/** Shows the command that prints the current value, or that of an earlier revision. */
function Truncated({ view, revision }: { readonly view: KeyView; readonly revision?: number }) {
  // The oldest value may have been written before the oldest revision that can be read.
  const flags = revision ? ["--revision", `${Math.max(revision, view.historyFloor)}`] : [];
  return (
    <p class="quiet">
      The value is truncated. To print all of it:
      <Command words={["kv", "get"]} flags={flags} operands={[parseKey(view.key)]} />
    </p>
  );
}

/** A browser does not display carriage returns. */
function showReturns(text: string): string {
  return text.replaceAll("\r", "\\x0d");
}

function Value({ text }: { readonly text: string }) {
  const json = useMemo(() => formatJson(text), [text]);
  const [isRaw, setIsRaw] = useState(false);
  if (text === "") return <p class="value quiet">The value is empty.</p>;
  return (
    <div class="value">
      {json !== null && (
        <button onClick={() => setIsRaw(!isRaw)}>{isRaw ? "Format JSON" : "Show raw"}</button>
      )}
      <pre tabIndex={0}>{isRaw || json === null ? showReturns(text) : json}</pre>
    </div>
  );
}
