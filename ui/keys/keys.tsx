import type { KeyEntry, KeyPage } from "../../kvserver/api/admin/types.js";
import { count, counted } from "../format.js";
import { usePolled } from "../api.js";
import { linkTo } from "../route.js";
import { getParentPrefix } from "./base64.js";
import { KeyDetails } from "./keyDetails.js";
import { Search } from "./search.js";

const pollMs = 5000;

/** The key browser. The prefix and the selected key are stored in the URL, so the back button works. */
export function Keys({ parameters }: { readonly parameters: URLSearchParams }) {
  const [prefix, after, key] = ["prefix", "after", "key"].map((name) => parameters.get(name));
  const query = linkTo("", { prefix: prefix!, after: after! }).slice(1);
  const { value: page, error } = usePolled<KeyPage>(`api/keys${query}`, pollMs);
  const linkFor = (entry: KeyEntry): string =>
    entry.kind === "prefix"
      ? linkTo("keys", { prefix: entry.prefixBase64 })
      : linkTo("keys", { prefix: prefix!, after: after!, key: entry.keyBase64 });
  return (
    <div class={key ? "keys open" : "keys"}>
      <section class="tree">
        <Search shown={page?.prefix ?? ""} />
        {error !== null && <p class="trouble">{error}</p>}
        {page?.readableRanges && <ReadableRanges ranges={page.readableRanges} />}
        {page?.entries.length === 0 && <p class="quiet">No readable keys with this prefix.</p>}
        <ul onKeyDown={moveFocus}>
          {prefix && (
            <li key="">
              <a href={linkTo("keys", { prefix: getParentPrefix(prefix) })}>Up</a>
            </li>
          )}
          {page?.entries.map((entry) => (
            <li key={`${entry.kind} ${entry.name}`}>
              <a
                href={linkFor(entry)}
                aria-current={entry.kind === "key" && entry.keyBase64 === key ? "true" : undefined}
              >
                <code>{entry.name}</code>
                <span class="quiet">{describeEntry(entry)}</span>
              </a>
            </li>
          ))}
        </ul>
        {page?.afterBase64 && (
          <a href={linkTo("keys", { prefix: prefix!, after: page.afterBase64 })}>More keys</a>
        )}
      </section>
      {key && (
        <KeyDetails keyBase64={key} backLink={linkTo("keys", { prefix: prefix!, after: after! })} />
      )}
    </div>
  );
}

function describeEntry(entry: KeyEntry): string {
  if (entry.kind === "key") return `revision ${count(entry.revision)}`;
  return `${counted(entry.keys, "key")}${entry.hasMore ? " or more" : ""}`;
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
