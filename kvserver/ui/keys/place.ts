/** Keeps the user's place in the key list: the focused row and the scroll position. */

import type { RefObject } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";

/** Stored in the history entry that the user leaves, so that only going back or reloading restores it. */
interface SavedPlace {
  readonly row: string | undefined;
  readonly scrollY: number;
}

const rowSteps: Readonly<Record<string, number>> = {
  ArrowDown: 1,
  ArrowUp: -1,
  PageDown: 15,
  PageUp: -15,
  End: Infinity,
  Home: -Infinity,
};

let lastFocused: Element | null = null;
/** Set while the list that is to get the focus is still loading. */
let isListAwaited = false;

addEventListener("focusin", ({ target }) => {
  lastFocused = target as Element;
  isListAwaited = false;
});

export function isVisible(element: Element): boolean {
  return element.getClientRects().length > 0;
}

/** Whether the focused element, which must be within `selector`, has been removed or hidden. */
export function isFocusLost(selector = "*"): boolean {
  if (!lastFocused?.closest(selector) || isVisible(lastFocused)) return false;
  return [document.body, lastFocused].includes(document.activeElement!);
}

function getRows(): HTMLElement[] {
  return [...document.querySelectorAll<HTMLElement>(".rows a")];
}

export function focusList(): void {
  const [first] = getRows();
  if (first) first.focus();
  else isListAwaited = true;
}

export function stopAwaitingList(): void {
  isListAwaited = false;
}

/** Call this before a link is followed. */
export function savePlace({ target }: Event): void {
  const link = (target as Element).closest("a");
  if (link === null) return;
  // The links below the list lead on from its last row.
  const row = link.closest(".more") ? getRows().at(-1) : link;
  history.replaceState({ row: row?.dataset.row, scrollY } satisfies SavedPlace, "");
}

/** Makes the rows of `list` one tab stop, with arrow keys. Returns the list's event handlers. */
export function usePlace(list: RefObject<HTMLElement | null>, selected: string | null) {
  const current = useRef<{ row: HTMLElement; index: number } | null>(null);
  const setCurrent = (row: HTMLElement): void => {
    if (current.current) current.current.row.tabIndex = -1;
    row.tabIndex = 0;
    current.current = { row, index: getRows().indexOf(row) };
  };

  // After a navigation, go to the saved row, to the selected key, or to the top of a new list.
  useLayoutEffect(() => {
    const saved = history.state as SavedPlace | null;
    const wanted = saved?.row ?? selected;
    const row = getRows().find(({ dataset }) => dataset.row === wanted) ?? current.current?.row;
    const hasFocus = list.current!.contains(document.activeElement);
    if (row) setCurrent(row);
    if (!isVisible(list.current!)) return;
    if (saved) scrollTo(0, saved.scrollY);
    else if (!row) scrollTo(0, 0);
    else row.scrollIntoView({ block: hasFocus ? "nearest" : "center" });
    if (hasFocus) row?.focus({ preventScroll: true });
  }, [selected]);

  // Any update may have removed the current row or the focused element.
  useLayoutEffect(() => {
    if (!current.current?.row.isConnected) {
      const rows = getRows();
      setCurrent(rows[current.current?.index ?? 0] ?? rows.at(-1)!);
    }
    if (isListAwaited || isFocusLost()) current.current!.row.focus({ preventScroll: true });
  });

  return {
    onKeyDown: moveFocus,
    onFocusIn: ({ target }: Event) => setCurrent(target as HTMLElement),
  };
}

function moveFocus(event: KeyboardEvent): void {
  const step = rowSteps[event.key];
  if (step === undefined || event.altKey || event.ctrlKey || event.metaKey) return;
  event.preventDefault();
  const rows = getRows();
  const index = rows.indexOf(event.target as HTMLElement) + step;
  if (index < 0 && step === -1) document.querySelector<HTMLElement>(".tree input")!.focus();
  else rows[Math.max(0, Math.min(index, rows.length - 1))]!.focus();
}
