/** `npm run soak -- thorough` and `npm run mutate` run all random cases; `npm test` runs a fifth of them. */
export const isThorough = process.env["THOROUGH"] === "1";

/** Returns how many of `all` random cases to run. */
export function getSampleSize(all: number): number {
  return isThorough ? all : Math.ceil(all / 5);
}
