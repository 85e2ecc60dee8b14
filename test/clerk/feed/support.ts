import { Feed, type Clerk } from "../../../clerk/index.js";

/** Returns the feed "f", whose values equal their IDs. */
export async function fill(clerk: Clerk, count: number): Promise<Feed<number>> {
  const feed = new Feed<number>(clerk, "f");
  const steps = clerk.transaction();
  for (let id = 1; id <= count; id++) feed.appendIn(steps, id);
  await steps.commit();
  return feed;
}

/** Takes at most `count` entries, and leaves the iterator open. */
export async function getIds(entries: AsyncIterator<{ id: number }, undefined>, count = Infinity) {
  const ids: number[] = [];
  while (ids.length < count) {
    const { value } = await entries.next();
    if (value === undefined) break;
    ids.push(value.id);
  }
  return ids;
}
