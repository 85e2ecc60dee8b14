/** Keys in base64url, as the node wants them. */

/** A key that somebody typed. As everywhere else, \xNN stands for one byte; other text is UTF-8. */
export function base64Of(typed: string): string {
  const parts = typed.split(/\\x([0-9a-f]{2})/i);
  // Every second part is what the parentheses matched.
  const bytes = parts.flatMap((part, at) =>
    at % 2 === 0 ? [...new TextEncoder().encode(part)] : [Number.parseInt(part, 16)],
  );
  return encode(String.fromCharCode(...bytes));
}

/** The prefix one level up in the tree: `a/b/` is below `a/`. */
export function parentOf(prefixBase64: string): string {
  const prefix = atob(prefixBase64.replaceAll("-", "+").replaceAll("_", "/"));
  return encode(prefix.slice(0, prefix.lastIndexOf("/", prefix.length - 2) + 1));
}

/** @param latin1 a character for each byte. */
function encode(latin1: string): string {
  return btoa(latin1).replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
}
