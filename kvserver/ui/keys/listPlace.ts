/** Keeps the user's place in the key list: the focused row and the scroll position. */

import { useLayoutEffect } from "preact/hooks";
import { getRows, getTabStop, isVisible, setTabStop } from "../focus.js";
import { getSavedPlace, type SavedPlace, savePlace, trackPlace } from "../place.js";

/** The places that the user has left, by the link to their page. */
const leftPlaces = new Map<string, SavedPlace>();
/** The last link that was followed, if it goes back. */
let returnLink: string | null = null;
/** Set while the list that is to get the focus is still loading. */
let isListAwaited = false;

addEventListener("focusin", stopAwaitingList);

function findList(): HTMLElement | null {
  return document.querySelector(".rows");
}

/** Focuses the first row or, without one, the link to the history of the key that was searched for. */
export function focusList(): void {
  const first = getRows(findList())[0] ?? document.querySelector<HTMLElement>(".unlisted a");
  if (first) first.focus();
  else isListAwaited = true;
}

export function focusAwaitedList(): void {
  if (isListAwaited) focusList();
}

export function stopAwaitingList(): void {
  isListAwaited = false;
}

/** Call this before a link on the page `pageLink` is followed. */
export function leavePage({ target }: Event, pageLink: string, selected: string | null): void {
  const link = (target as Element).closest("a");
  if (link === null) return;
  leftPlaces.set(pageLink, savePlace(link));
  returnLink = link.closest(".breadcrumbs, .previous") ? link.hash : null;
  // Going back from one key to another returns to the row of that key.
  if (selected && link.hash.includes("key=")) history.replaceState(null, "");
}

/** After a navigation, goes to the saved row, to the selected key, or to the top of a new list. */
export function useListPlace(selected: string | null): void {
  useLayoutEffect(() => {
    const list = findList()!;
    const left = returnLink === location.hash ? leftPlaces.get(returnLink) : undefined;
    const saved = getSavedPlace() ?? left;
    returnLink = null;
    const wanted = saved?.row ?? selected;
    const row = getRows(list).find(({ dataset }) => dataset.row === wanted) ?? getTabStop(list);
    const hasFocus = list.contains(document.activeElement);
    if (row) setTabStop(list, row);
    if (!isVisible(list)) return;
    if (saved) scrollTo(0, saved.scrollY);
    else if (!row) scrollTo(0, 0);
    else row.scrollIntoView({ block: hasFocus ? "nearest" : "center" });
    if (hasFocus) row?.focus({ preventScroll: true });
    focusAwaitedList();
  }, [selected]);
  useLayoutEffect(trackPlace, [location.hash]);
}
