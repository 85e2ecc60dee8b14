/** Restores the scroll position after a reload or going back. The browser can't, because the data arrives later. */

import { useLayoutEffect } from "preact/hooks";

/** Stored in the history entry that the user leaves. */
export interface SavedPlace {
  /** The `data-row` attribute of the row from which the user left, if any. */
  readonly row: string | undefined;
  readonly scrollY: number;
}

addEventListener("beforeunload", () => savePlace());

export function savePlace(from = document.activeElement as HTMLElement | null): SavedPlace {
  const place = { row: from?.dataset.row, scrollY };
  history.replaceState(place, "");
  return place;
}

export function getSavedPlace(): SavedPlace | null {
  return history.state as SavedPlace | null;
}

export function useSavedScroll(isLoaded: boolean): void {
  useLayoutEffect(() => {
    const saved = getSavedPlace();
    if (isLoaded && saved) scrollTo(0, saved.scrollY);
  }, [isLoaded]);
}
