/** Appends `items` to `target`. `target.push(...items)` overflows the stack at about 120,000 items. */
export function pushAll<T>(target: T[], items: Iterable<T>): void {
  for (const item of items) target.push(item);
}
