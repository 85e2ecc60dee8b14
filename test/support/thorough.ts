/** `npm run soak -- thorough` and `npm run mutate` run all cases of a sweep. Other runs take a sample. */
export const isThorough = process.env["THOROUGH"] === "1";

/** Returns how many of `all` random cases to run. */
export function getSampleSize(all: number): number {
  return isThorough ? all : Math.ceil(all / 5);
}

/** Returns the cases of a sweep to run. A sample has the first case, and every third one after it. */
export function sampleCases<Case>(all: readonly Case[]): Case[] {
  return all.filter((_, index) => isThorough || index % 3 === 0);
}
