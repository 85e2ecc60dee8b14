import { useRef, useState } from "preact/hooks";

/** The attributes of an item's `details` element. */
export interface Expansion {
  readonly open: boolean;
  readonly onToggle: (event: Event) => void;
}

export interface ShownItem<T> {
  readonly item: T;
  readonly expansion: Expansion;
  /** True if only its expansion keeps the item in the list. */
  readonly isDisplaced: boolean;
}

/**
 * For a list of the newest few items. An expanded item stays until it is collapsed, so that it can be read while newer
 * ones arrive.
 * @param isComplete true if an item that is not in `newest` no longer exists.
 */
export function useExpanded<T>(
  newest: readonly T[],
  getId: (item: T) => string | number,
  isComplete = false,
): ShownItem<T>[] {
  const [openIds, setOpenIds] = useState<readonly (string | number)[]>([]);
  const shown = useRef(newest);
  const newestIds = new Set(newest.map(getId));
  const displaced = shown.current.filter(
    (item) => !isComplete && openIds.includes(getId(item)) && !newestIds.has(getId(item)),
  );
  shown.current = [...newest, ...displaced];
  return shown.current.map((item) => {
    const id = getId(item);
    const onToggle = ({ target }: Event): void => {
      const { open } = target as HTMLDetailsElement;
      setOpenIds((ids) => (open ? [...ids, id] : ids.filter((other) => other !== id)));
    };
    const expansion = { open: openIds.includes(id), onToggle };
    return { item, expansion, isDisplaced: !newestIds.has(id) };
  });
}
