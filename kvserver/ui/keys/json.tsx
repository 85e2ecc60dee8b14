import type { ComponentChild } from "preact";

/** Bounds the size of the output for deeply nested input. */
const maxIndent = 20;
/** A string with its colon if it is a name, an empty container, a punctuation mark, or a literal. */
const tokens = /"(?:[^"\\]|\\.)*"(?:\s*:)?|\{\s*\}|\[\s*\]|[{}[\],]|[^\s{}[\],]+/g;

/**
 * Indents and highlights a JSON object or array. Returns null for any other text. The tokens are copied verbatim,
 * because parsing and serializing would round large integers and drop duplicate names.
 */
export function formatJson(text: string): ComponentChild[] | null {
  if (!/^\s*[{[]/.test(text) || !isJson(text)) return null;
  let depth = 0;
  const newline = (): string => `\n${"  ".repeat(Math.min(depth, maxIndent))}`;
  // Valid JSON has carriage returns only as white space.
  return text
    .replaceAll("\r", "")
    .match(tokens)!
    .flatMap((token): ComponentChild[] => {
      if (token === "{" || token === "[") depth++;
      if (token === "}" || token === "]") {
        depth--;
        return [newline() + token];
      }
      if (token === "{" || token === "[" || token === ",") return [token + newline()];
      if (token.endsWith(":")) return [token, " "];
      return [<span class={token.startsWith('"') ? "json-string" : "json-literal"}>{token}</span>];
    });
}

function isJson(text: string): boolean {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}
