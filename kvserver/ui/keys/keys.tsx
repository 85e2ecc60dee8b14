import { useLayoutEffect, useRef } from "preact/hooks";
import {
  keyDelimiters,
  type KeyEntry,
  type KeyPage,
  type NamedPrefix,
} from "../../api/admin/storeApiTypes.js";
import { usePolled } from "../api.js";
import { bytes, counted } from "../format.js";
import { Icon } from "../icon.js";
import { linkTo } from "../route.js";
import { decodeKey, maxQueryLength } from "./base64.js";
import { KeyDetails } from "./keyDetails.js";
import { isFocusLost, savePlace, usePlace } from "./place.js";
import { RequestFailure } from "./requestFailure.js";
import { Search } from "./search.js";
import { useSizes } from "./sizes.js";

const pollMs = 5000;

/** The URL parameters of a page of the list. */
type Place = Readonly<Record<"prefix" | "after", string | null>>;

/** Maps the link to a page to the link to the page before it, because the API pages only forward. */
const previousPages = new Map<string, string>();

/** The key browser. The prefix and the selected key are stored in the URL, so the back button works. */
export function Keys({ parameters }: { readonly parameters: URLSearchParams }) {
  const place = { prefix: parameters.get("prefix"), after: parameters.get("after") };
  const key = parameters.get("key");
  const query = linkTo("", place).slice(1);
  return (
    <div class={key ? "keys open" : "keys"}>
      <section class="card tree" aria-label="Keys" onClick={savePlace}>
        <Search shown={decodeKey(place.prefix ?? "")} />
        {query.length > maxQueryLength ? (
          <TooLong />
        ) : (
          <Listing key={query} path={`api/keys${query}`} place={place} selected={key} />
        )}
      </section>
      {key ? (
        <KeyDetails key={key} keyBase64={key} backLink={linkTo("keys", place)} />
      ) : (
        <p class="placeholder">Select a key to see its value and its history.</p>
      )}
    </div>
  );
}

function TooLong() {
  return (
    <>
      <Breadcrumbs segments={[]} needsFocus />
      <p class="trouble">
        This list starts at a key that is too long for the URL of a request. Search for another
        prefix, or use <code>npx mprpc-raft kv list</code>.
      </p>
    </>
  );
}

interface ListingProps {
  readonly path: string;
  readonly place: Place;
  readonly selected: string | null;
}

/** One page of the list. Each page has its own instance, so it never shows the result of another search. */
function Listing({ path, place, selected }: ListingProps) {
  const { value: page, error } = usePolled<KeyPage>(path, pollMs);
  const link = linkTo("keys", place);
  const previous = previousPages.get(link);
  const next = page?.afterBase64 && linkTo("keys", { ...place, after: page.afterBase64 });
  const hasNoRows = page === null ? error !== null : page.entries.length === 0;
  return (
    <>
      <Breadcrumbs segments={page?.breadcrumbs ?? []} needsFocus={hasNoRows} />
      <RequestFailure error={error} hasData={page !== null} />
      {page === null && error === null && <p class="quiet">Loading…</p>}
      {page?.readableRanges && <ReadableRanges ranges={page.readableRanges} />}
      {place.after && (
        <p>
          <a href={previous ?? linkTo("keys", { prefix: place.prefix })}>
            {previous ? "Previous keys" : "First keys"}
          </a>
        </p>
      )}
      {page?.entries.length === 0 && <p class="quiet">No readable keys with this prefix.</p>}
      {page && !hasNoRows && (
        <Entries page={page} place={place} selected={selected} isStale={error !== null} />
      )}
      {next && (
        <p class="more">
          <a href={next} onClick={() => previousPages.set(next, link)}>
            More keys
          </a>
        </p>
      )}
    </>
  );
}

interface BreadcrumbsProps {
  readonly segments: readonly NamedPrefix[];
  /** Set if there is no row to take a lost focus. */
  readonly needsFocus: boolean;
}

function Breadcrumbs({ segments, needsFocus }: BreadcrumbsProps) {
  const nav = useRef<HTMLElement>(null);
  useLayoutEffect(() => {
    if (needsFocus && isFocusLost()) nav.current!.querySelector("a")!.focus();
  });
  return (
    <nav ref={nav} aria-label="Breadcrumb">
      <ol class="breadcrumbs">
        {[{ name: "All keys", prefixBase64: "" }, ...segments].map(({ name, prefixBase64 }, at) => (
          <li key={prefixBase64}>
            <a
              href={linkTo("keys", { prefix: prefixBase64 })}
              aria-current={at === segments.length ? "location" : undefined}
            >
              {name}
            </a>
          </li>
        ))}
      </ol>
    </nav>
  );
}

interface EntriesProps {
  readonly page: KeyPage;
  readonly place: Place;
  readonly selected: string | null;
  readonly isStale: boolean;
}

function Entries({ page, place, selected, isStale }: EntriesProps) {
  const list = useRef<HTMLUListElement>(null);
  const handlers = usePlace(list, selected);
  const { entries, resume } = useSizes(page.entries);
  const lastDelimiter = Math.max(...keyDelimiters.map((it) => page.prefix.lastIndexOf(it)));
  const parent = page.prefix.slice(0, lastDelimiter + 1);
  const totalBytes = entries.reduce((sum, entry) => sum + entry.bytes, 0);
  const linkFor = (entry: KeyEntry): string =>
    entry.kind === "prefix"
      ? linkTo("keys", { prefix: entry.prefixBase64 })
      : linkTo("keys", { ...place, key: entry.keyBase64 });
  return (
    <>
      <ul ref={list} class={isStale ? "rows stale" : "rows"} {...handlers}>
        {entries.map((entry) => {
          const { kind, name } = entry;
          const bound = kind === "prefix" && entry.afterBase64 !== null ? "≥ " : "";
          const row = kind === "key" ? entry.keyBase64 : `${entry.prefixBase64}/`;
          return (
            <li key={row}>
              <a
                href={linkFor(entry)}
                data-row={row}
                tabIndex={-1}
                aria-current={row === selected ? "true" : undefined}
              >
                <Icon name={kind === "prefix" ? "folder" : "key"} />
                <code>{(name.startsWith(parent) && name.slice(parent.length)) || name}</code>
                <small>{kind === "prefix" && bound + counted(entry.keys, "key")}</small>
                <small>{bound + bytes(entry.bytes)}</small>
                <progress value={entry.bytes} max={totalBytes || 1} aria-hidden="true" />
              </a>
            </li>
          );
        })}
      </ul>
      {resume && (
        <p class="quiet">
          Sizes marked with ≥ are incomplete. <button onClick={resume}>Continue counting</button>
        </p>
      )}
    </>
  );
}

function ReadableRanges({ ranges }: { readonly ranges: NonNullable<KeyPage["readableRanges"]> }) {
  return (
    <p class="quiet">
      {ranges.length === 0 ? "You have no read permission for any key." : "You may read "}
      {ranges.map(({ name, prefixBase64 }, at) => (
        <>
          {at > 0 && ", "}
          <a href={linkTo("keys", { prefix: prefixBase64 })}>
            <code>{name}</code>
          </a>
        </>
      ))}
    </p>
  );
}
