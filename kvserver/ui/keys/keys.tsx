import {
  keyDelimiters,
  type KeyEntry,
  type KeyPage,
  type NamedPrefix,
} from "../../api/admin/storeApiTypes.js";
import { usePolled } from "../api.js";
import { bytes, counted } from "../format.js";
import { Icon } from "../icon.js";
import { Problem } from "../problem.js";
import { linkTo } from "../route.js";
import { KeyDetails } from "./keyDetails.js";
import { Search } from "./search.js";
import { useSizes } from "./sizes.js";

const pollMs = 5000;

/** The key browser. The prefix and the selected key are stored in the URL, so the back button works. */
export function Keys({ parameters }: { readonly parameters: URLSearchParams }) {
  const place = { prefix: parameters.get("prefix"), after: parameters.get("after") };
  const key = parameters.get("key");
  const query = linkTo("", place).slice(1);
  const { value: page, error } = usePolled<KeyPage>(`api/keys${query}`, pollMs);
  return (
    <div class={key ? "keys open" : "keys"}>
      <section class="card tree" aria-label="Keys">
        <Search shown={page?.prefix ?? ""} />
        <Breadcrumbs segments={page?.breadcrumbs ?? []} />
        {error !== null && <Problem text={error} />}
        {page?.readableRanges && <ReadableRanges ranges={page.readableRanges} />}
        {page?.entries.length === 0 && <p class="quiet">No readable keys with this prefix.</p>}
        {page && <Entries key={page.prefix} page={page} place={place} selected={key} />}
        {page?.afterBase64 && (
          <p>
            <a href={linkTo("keys", { ...place, after: page.afterBase64 })}>More keys</a>
          </p>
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

function Breadcrumbs({ segments }: { readonly segments: readonly NamedPrefix[] }) {
  return (
    <nav aria-label="Breadcrumb">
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
  /** The URL parameters of the page. */
  readonly place: Readonly<Record<string, string | null>>;
  readonly selected: string | null;
}

function Entries({ page, place, selected }: EntriesProps) {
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
      <ul onKeyDown={moveFocus}>
        {entries.map((entry) => {
          const { kind, name } = entry;
          const bound = kind === "prefix" && entry.afterBase64 !== null ? "≥ " : "";
          return (
            <li key={linkFor(entry)}>
              <a
                href={linkFor(entry)}
                aria-current={kind === "key" && entry.keyBase64 === selected ? "true" : undefined}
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

/** Moves the focus through the list with the up and down arrow keys. */
function moveFocus(event: KeyboardEvent): void {
  const item = document.activeElement?.closest("li");
  const next =
    event.key === "ArrowDown"
      ? item?.nextElementSibling
      : event.key === "ArrowUp"
        ? item?.previousElementSibling
        : null;
  if (!next) return;
  event.preventDefault();
  next.querySelector("a")?.focus();
}
