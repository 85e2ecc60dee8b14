/**
 * Yields `read(0)`, `read(1)` ... `read(count - 1)`, prefetching the next part while the current one is consumed. No
 * read is in flight once the generator returns or throws, so the file can be closed.
 */
export async function* readAhead<T>(
  count: number,
  read: (part: number) => Promise<T>,
): AsyncGenerator<T, void, undefined> {
  let ahead: Promise<T> | null = null;
  const begin = (part: number): Promise<T> => {
    const reading = read(part);
    // A prefetched part is never awaited if an earlier one fails; avoid an unhandled rejection.
    reading.catch(() => {});
    return reading;
  };
  try {
    for (let part = 0; part < count; part++) {
      const current: Promise<T> = ahead ?? begin(part);
      ahead = part + 1 < count ? begin(part + 1) : null;
      yield await current;
    }
  } finally {
    await ahead?.catch(() => {});
  }
}
