/** `npm run soak -- thorough` tries all random cases, and so does `npm run mutate`; `npm test` tries a fifth. */
export const isThorough = process.env["THOROUGH"] === "1";

/** So many of the `all` random cases are tried. */
export function sampleOf(all: number): number {
  return isThorough ? all : Math.ceil(all / 5);
}
