/** Formats durations for people. The browser also runs this module. */

const timeUnits: readonly (readonly [one: string, many: string, ms: number])[] = [
  ["year", "years", 365 * 86_400_000],
  ["day", "days", 86_400_000],
  ["hour", "hours", 3_600_000],
  ["min", "min", 60_000],
  ["s", "s", 1000],
  ["ms", "ms", 1],
];

/** Rounds down to whole seconds and at most two adjacent units: "42 s", "3 min 20 s", "1 day 23 hours". */
export function formatDuration(ms: number): string {
  return formatExactDuration(ms - (ms % 1000), 2);
}

/** Does not round, unless `maxUnits` drops the smaller units: "1 hour 1 s 500 ms". */
export function formatExactDuration(ms: number, maxUnits = timeUnits.length): string {
  const parts: string[] = [];
  let restMs = ms;
  for (const [one, many, unitMs] of timeUnits.filter((unit) => unit[2] <= ms).slice(0, maxUnits)) {
    const count = Math.floor(restMs / unitMs);
    if (count > 0) parts.push(`${count} ${count === 1 ? one : many}`);
    restMs %= unitMs;
  }
  return parts.join(" ") || "0 s";
}
