import type { ComponentChildren } from "preact";
import { useRef, useState } from "preact/hooks";

interface PausedListProps<T> {
  /** The newest few items. */
  readonly items: readonly T[];
  readonly getId: (item: T) => string | number;
  /** Renders an item as a `details` element, with its ID as the key. */
  readonly render: (item: T) => ComponentChildren;
}

/**
 * A list that keeps its items and their order while one is expanded, because newer items would push that one away as it is
 * read. The content of each item is still updated.
 */
export function PausedList<T>({ items, getId, render }: PausedListProps<T>) {
  const [isPaused, setIsPaused] = useState(false);
  const shown = useRef(items);
  const getLatest = (old: T): T => items.find((item) => getId(item) === getId(old)) ?? old;
  shown.current = isPaused ? shown.current.map(getLatest) : items;
  const hasChanged = JSON.stringify(shown.current.map(getId)) !== JSON.stringify(items.map(getId));
  // The toggle event does not bubble.
  const onToggle = ({ currentTarget }: Event): void =>
    setIsPaused((currentTarget as Element).querySelector("details[open]") !== null);
  return (
    <>
      <div onToggleCapture={onToggle}>{shown.current.map(render)}</div>
      {hasChanged && <p class="quiet">This list has changed. Collapse its entries to update it.</p>}
    </>
  );
}
