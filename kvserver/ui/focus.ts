/**
 * Keyboard focus on every tab. An element with the attribute `data-list` is one tab stop, and the arrow keys move between
 * its rows, which are its links and summaries. If an update removes the focused element, its replacement or else its nearest
 * neighbor gets the focus.
 */

const rowSteps: Readonly<Record<string, number>> = {
  ArrowDown: 1,
  ArrowUp: -1,
  PageDown: 15,
  PageUp: -15,
  End: Infinity,
  Home: -Infinity,
};

/** The row of each list that the Tab key reaches. The index finds its successor once it has been removed. */
const tabStops = new WeakMap<Element, { readonly row: HTMLElement; readonly index: number }>();
/** The last focused element and its ancestors, innermost first. A removed element no longer knows them. */
let focusPath: HTMLElement[] = [];
/** The ancestor that holds a lost focus until it has a row to pass it to. */
let standIn: HTMLElement | null = null;

export function manageFocus(): void {
  addEventListener("focusin", trackFocus);
  addEventListener("keydown", moveFocus);
  new MutationObserver((records) => {
    for (const list of document.querySelectorAll("[data-list]")) renewTabStop(list);
    restoreFocus(records.flatMap(({ removedNodes }) => [...removedNodes]));
  }).observe(document.body, { childList: true, subtree: true });
}

export function isVisible(element: Element): boolean {
  return element.getClientRects().length > 0;
}

function isInView(element: Element): boolean {
  const { top, bottom } = element.getBoundingClientRect();
  return bottom > 0 && top < innerHeight;
}

export function getRows(list: Element | null): HTMLElement[] {
  return [...(list?.querySelectorAll<HTMLElement>("a, summary") ?? [])];
}

export function getTabStop(list: Element): HTMLElement | undefined {
  return tabStops.get(list)?.row;
}

export function setTabStop(list: Element, row: HTMLElement): void {
  const rows = getRows(list);
  for (const each of rows) each.tabIndex = each === row ? 0 : -1;
  tabStops.set(list, { row, index: rows.indexOf(row) });
}

function renewTabStop(list: Element): void {
  const rows = getRows(list);
  const last = tabStops.get(list);
  const row = last?.row.isConnected ? last.row : (rows[last?.index ?? 0] ?? rows.at(-1));
  if (row) setTabStop(list, row);
}

function trackFocus(event: FocusEvent): void {
  const target = event.target as HTMLElement;
  if (target === standIn) return;
  standIn = null;
  focusPath = event.composedPath().filter((it) => it instanceof HTMLElement);
  const list = target.closest("[data-list]");
  // The target may be in the content that a row has expanded.
  const row = getRows(list).find(({ parentElement }) => parentElement!.contains(target));
  if (row) setTabStop(list!, row);
}

/** @param removed includes the nodes that were only moved, which also takes the focus from them. */
function restoreFocus(removed: readonly Node[]): void {
  const [focused] = focusPath;
  const holder = document.activeElement as HTMLElement;
  if (!focused || ![document.body, focused, standIn].includes(holder)) return;
  if (isVisible(focused)) {
    if (removed.some((node) => node.contains(focused))) focused.focus({ preventScroll: true });
    return;
  }
  const ancestor = focusPath.find(isVisible)!;
  const twins = [...ancestor.querySelectorAll<HTMLElement>("a, button")].filter(
    (it) => it.isEqualNode(focused) && isVisible(it),
  );
  if (twins.length === 1) return twins[0]!.focus({ preventScroll: true });
  const ownList = ancestor.closest("[data-list]");
  const row =
    (ownList && getTabStop(ownList)) ??
    [...ancestor.querySelectorAll("[data-list]")].map(getTabStop).find((it) => it && isInView(it));
  if (row && isVisible(row)) return row.focus({ preventScroll: true });
  standIn = ancestor;
  standIn.tabIndex = -1;
  standIn.focus({ preventScroll: true });
}

function moveFocus(event: KeyboardEvent): void {
  const { key, altKey, ctrlKey, metaKey, defaultPrevented } = event;
  const step = rowSteps[key];
  if (step === undefined || altKey || ctrlKey || metaKey || defaultPrevented) return;
  const target = event.target as HTMLElement;
  const rows = getRows(target.closest("[data-list]"));
  if (!rows.includes(target)) return;
  event.preventDefault();
  rows[Math.max(0, Math.min(rows.indexOf(target) + step, rows.length - 1))]!.focus();
}
