/** The browser also runs this module. */

/** Returns the first line of an error that `summarize` has described. If it has no message, its first cause follows. */
export function getErrorLine(summary: string): string {
  const heading = summary.split("\n", 1)[0]!;
  const cause = heading.endsWith(": ") ? /\nCaused by: (.*)/.exec(summary)?.[1] : undefined;
  return heading + (cause ?? "");
}
