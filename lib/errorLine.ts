/** The browser also runs this module. */

const maxJoinedLength = 200;

/** Cuts a text to `maxLength` characters, including the mark that says so. */
export function ellipsize(text: string, maxLength: number): string {
  return text.length > maxLength ? `${text.slice(0, maxLength - 1)}…` : text;
}

/**
 * Returns one line for an error that `summarize` has described. The first line of a message may say nothing, as in
 * `ZodError: [`, so the next ones are joined to it. If there is no message, the first cause follows.
 */
export function getErrorLine(summary: string): string {
  const [own = "", cause = ""] = summary.split("\nCaused by: ", 2).map(joinMessage);
  return own.endsWith(": ") ? own + cause : own;
}

function joinMessage(description: string): string {
  const [first = "", ...others] = description.split(/\n +at /, 1)[0]!.split("\n");
  const rest = ellipsize(others.join(" ").replaceAll(/\s+/g, " ").trim(), maxJoinedLength);
  return rest === "" ? first : `${first.trimEnd()} ${rest}`;
}
