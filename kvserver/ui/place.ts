/** Restores the scroll position after a reload, Back or Forward. The browser can't, because the data arrives later. */

import { useLayoutEffect } from "preact/hooks";

/** Stored in the current history entry. */
export interface SavedPlace {
  /** The `data-row` attribute of the row that had the focus or was clicked, if any. */
  readonly row: string | undefined;
  readonly scrollY: number;
}

export function savePlace(from = document.activeElement as HTMLElement | null): SavedPlace {
  const place = { row: from?.dataset.row, scrollY };
  history.replaceState(place, "");
  return place;
}

export function getSavedPlace(): SavedPlace | null {
  return history.state as SavedPlace | null;
}

/** Saves the place after each scroll. Call this once the saved place has been restored. Returns a function that stops. */
export function trackPlace(): () => void {
  const { hash } = location;
  const save = (): void => {
    // After a navigation, the page scrolls because its content is replaced.
    if (location.hash === hash) savePlace();
  };
  addEventListener("scrollend", save);
  return () => removeEventListener("scrollend", save);
}

export function useSavedScroll(isLoaded = true): void {
  useLayoutEffect(() => {
    if (!isLoaded) return undefined;
    scrollTo(0, getSavedPlace()?.scrollY ?? 0);
    return trackPlace();
  }, [isLoaded]);
}
