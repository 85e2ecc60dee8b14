/** Time within which a connected majority must elect a leader. */
export const electionMs = 1_000;

/** Returns seeds 1 to `count`. Override with `LAB_SEEDS=1..50 npx vitest run test/sim/labs`. */
export function getSeeds(count: number): number[] {
  const [first = 1, last = count] = (process.env["LAB_SEEDS"] ?? `1..${count}`)
    .split("..")
    .map(Number);
  if (!Number.isSafeInteger(first) || !Number.isSafeInteger(last) || first > last)
    throw new RangeError(
      `LAB_SEEDS must have the form FIRST..LAST, got ${process.env["LAB_SEEDS"]}`,
    );
  return Array.from({ length: last - first + 1 }, (_, at) => first + at);
}
