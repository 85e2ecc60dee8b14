import { useLayoutEffect } from "preact/hooks";
import { parseEveryEscape } from "../../api/admin/keyText.js";
import {
  keyDelimiters,
  type KeyEntry,
  type KeyPage,
  type NamedPrefix,
} from "../../api/admin/storeApiTypes.js";
import { usePolled } from "../api.js";
import { Command } from "../command.js";
import { getRows } from "../focus.js";
import { bytes, clockTime, counted } from "../format.js";
import { Icon } from "../icon.js";
import { RequestStatus } from "../requestFailure.js";
import { linkTo } from "../route.js";
import { decodeKey, encodeKey, maxQueryLength } from "./base64.js";
import { KeyDetails } from "./keyDetails.js";
import { focusAwaitedList, leavePage, useListPlace } from "./listPlace.js";
import { Search } from "./search.js";
import { useSizes } from "./sizes.js";

const pollMs = 5000;

/** The URL parameters of a page of the list. */
type Place = Readonly<Record<"prefix" | "after", string | null>>;

/** Maps the link to a page to the link to the page before it, because the API pages only forward. */
const previousPages = new Map<string, string>();
/** Maps a prefix to the link to its last visited page, to which a breadcrumb returns. */
const lastPages = new Map<string, string>();

/** The key browser. The prefix and the selected key are stored in the URL, so the back button works. */
export function Keys({ parameters }: { readonly parameters: URLSearchParams }) {
  const place = { prefix: parameters.get("prefix"), after: parameters.get("after") };
  const key = parameters.get("key");
  const query = linkTo("", place).slice(1);
  const link = linkTo("keys", place);
  lastPages.set(place.prefix ?? "", link);
  return (
    <div class={key ? "keys open" : "keys"}>
      <section class="card tree" aria-label="Keys" onClick={(event) => leavePage(event, link, key)}>
        <Search shown={decodeKey(place.prefix ?? "")} isRequested={parameters.has("search")} />
        {query.length > maxQueryLength ? (
          <TooLong />
        ) : (
          <Listing key={query} path={`api/keys${query}`} place={place} selected={key} />
        )}
      </section>
      {key ? (
        <KeyDetails key={key} keyBase64={key} backLink={link} />
      ) : (
        <p class="placeholder">Select a key to see its value and its history.</p>
      )}
    </div>
  );
}

function TooLong() {
  return (
    <>
      <Breadcrumbs segments={[]} />
      <p class="trouble">
        This list starts at a key that is too long for the URL of a request. Search for another
        prefix, or list the keys with this command, after replacing PREFIX.
      </p>
      <p>
        <Command words={["kv", "list"]} flags={["--"]} operands={["PREFIX"]} />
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
  const previous = previousPages.get(linkTo("keys", place));
  return (
    <>
      <Breadcrumbs segments={page?.breadcrumbs ?? []} />
      <RequestStatus value={page} error={error} />
      {page?.readableRanges && <ReadableRanges ranges={page.readableRanges} />}
      {place.after && (
        <p class="previous">
          <a href={previous ?? linkTo("keys", { prefix: place.prefix })}>
            {previous ? "Previous keys" : "First keys"}
          </a>
        </p>
      )}
      {page && <Matches page={page} place={place} selected={selected} />}
    </>
  );
}

function Matches({ page, place, selected }: EntriesProps) {
  const unescaped = encodeKey(page.prefix, parseEveryEscape);
  const isEmpty = page.entries.length === 0;
  const hasOtherReading = !place.after && unescaped !== encodeKey(page.prefix);
  return (
    <>
      {isEmpty && <p class="quiet">No readable keys with this prefix.</p>}
      {!place.after && <HistoryLink page={page} place={place} />}
      {!isEmpty && <Entries page={page} place={place} selected={selected} />}
      {hasOtherReading && (
        <UnescapedMatches prefix={unescaped} selected={selected} listsKeys={isEmpty} />
      )}
    </>
  );
}

/** Any prefix may be the name of a deleted key, unless that key exists, and so is listed first. */
function HistoryLink({ page: { prefix, entries }, place }: Omit<EntriesProps, "selected">) {
  useLayoutEffect(focusAwaitedList, []);
  if (prefix === "" || entries[0]?.name === prefix) return null;
  return (
    <p class="quiet unlisted">
      Is this the name of a deleted key?{" "}
      <a href={linkTo("keys", { ...place, key: place.prefix })}>
        Show the history of <code>{prefix}</code>
      </a>
    </p>
  );
}

interface UnescapedMatchesProps {
  readonly prefix: string;
  readonly selected: string | null;
  /** False if keys match the search as it was typed. */
  readonly listsKeys: boolean;
}

/** In a search, \x64 first stands for itself, as in C:\x64. This shows what matches if it stands for a byte. */
function UnescapedMatches({ prefix, selected, listsKeys }: UnescapedMatchesProps) {
  const { value: page, error } = usePolled<KeyPage>(`api/keys?prefix=${prefix}`, pollMs);
  if (page === null) return <RequestStatus value={page} error={error} />;
  const place = { prefix, after: null };
  return (
    <>
      <RequestStatus value={page} error={error} />
      <p class="quiet">
        With each \xNN as a byte, the prefix is{" "}
        <a href={linkTo("keys", place)}>
          <code>{page.prefix}</code>
        </a>
        .
      </p>
      <HistoryLink page={page} place={place} />
      {listsKeys && page.entries.length > 0 && (
        <Entries page={page} place={place} selected={selected} />
      )}
    </>
  );
}

function Breadcrumbs({ segments }: { readonly segments: readonly NamedPrefix[] }) {
  return (
    <nav aria-label="Breadcrumb">
      <ol class="breadcrumbs">
        {[{ name: "All keys", prefixBase64: "" }, ...segments].map(({ name, prefixBase64 }, at) => (
          <li key={prefixBase64}>
            <a
              href={
                (at < segments.length && lastPages.get(prefixBase64)) ||
                linkTo("keys", { prefix: prefixBase64 })
              }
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
}

function Entries({ page, place, selected }: EntriesProps) {
  useListPlace(selected);
  const { entries, countedAtMs, resume, recount } = useSizes(page.entries);
  const lastDelimiter = Math.max(...keyDelimiters.map((it) => page.prefix.lastIndexOf(it)));
  const parent = page.prefix.slice(0, lastDelimiter + 1);
  const totalBytes = entries.reduce((sum, entry) => sum + entry.bytes, 0);
  const next = page.afterBase64 && linkTo("keys", { ...place, after: page.afterBase64 });
  const linkFor = (entry: KeyEntry): string =>
    entry.kind === "prefix"
      ? linkTo("keys", { prefix: entry.prefixBase64 })
      : linkTo("keys", { ...place, key: entry.keyBase64 });
  return (
    <>
      <ul class="rows" data-list onKeyDown={leaveUpward}>
        {entries.map((entry) => {
          const { kind, name } = entry;
          const bound = kind === "prefix" && entry.afterBase64 !== null ? "≥ " : "";
          const row = kind === "key" ? entry.keyBase64 : `${entry.prefixBase64}/`;
          return (
            <li key={row}>
              <a
                href={linkFor(entry)}
                data-row={row}
                aria-current={row === selected ? "true" : undefined}
              >
                <Icon name={kind === "prefix" ? "folder" : "key"} />
                <code>{(name.startsWith(parent) && name.slice(parent.length)) || name}</code>
                <small>{kind === "prefix" && bound + counted(entry.keys, "key")}</small>
                <small>{bound + bytes(entry.bytes)}</small>
                <progress value={entry.bytes} max={totalBytes || 1} aria-hidden="true" />
                {kind === "prefix" && countedAtMs.has(entry.prefixBase64) && (
                  <small class="counted">
                    counted at {clockTime(countedAtMs.get(entry.prefixBase64)!)}
                  </small>
                )}
              </a>
            </li>
          );
        })}
        {next && (
          <li key="more" class="more">
            <a
              href={next}
              data-row="+"
              onClick={() => previousPages.set(next, linkTo("keys", place))}
            >
              More keys
            </a>
          </li>
        )}
      </ul>
      {resume && (
        <p class="quiet">
          Sizes marked with ≥ are incomplete. <button onClick={resume}>Continue counting</button>
        </p>
      )}
      {recount && (
        <p class="quiet">
          Sizes marked with a time are not updated. <button onClick={recount}>Count again</button>
        </p>
      )}
    </>
  );
}

/** The Up key moves from the first row to the search field. */
function leaveUpward(event: KeyboardEvent): void {
  const [first] = getRows(event.currentTarget as Element);
  if (event.key !== "ArrowUp" || event.target !== first) return;
  event.preventDefault();
  document.querySelector<HTMLElement>(".tree input")!.focus();
}

function ReadableRanges({ ranges }: { readonly ranges: NonNullable<KeyPage["readableRanges"]> }) {
  return (
    <p class="quiet" data-list>
      {ranges.length === 0 ? "You have no read permission for any key." : "You may read "}
      {ranges.map(({ name, prefixBase64 }, at) => (
        <span key={name}>
          {at > 0 && ", "}
          <a href={linkTo("keys", { prefix: prefixBase64 })}>
            <code>{name}</code>
          </a>
        </span>
      ))}
    </p>
  );
}
