/** Replaces `from`, which must occur exactly once in the file, ignoring whitespace, comments and trailing commas. */
export interface Edit {
  /** Relative to the project root. */
  readonly file: string;
  readonly from: string;
  readonly to: string;
}

/** A deliberate bug that the tests must catch. */
export interface Mutant extends Edit {
  readonly name: string;
  /** Short description of the bug. */
  readonly breaks: string;
  /** The affected layer, which selects the suites to run (see `suites.ts`). */
  readonly layer:
    | "core"
    | "joining"
    | "peer"
    | "machines"
    | "server"
    | "v1"
    | "members"
    | "backup"
    | "commandLine"
    | "store"
    | "requests"
    | "attach"
    | "fallback"
    | "holder"
    | "adapters"
    | "register"
    | "replica"
    | "watch"
    | "storage"
    | "directory"
    | "lock"
    | "splitBrain"
    | "rpc"
    | "codecs"
    | "http2"
    | "clerk"
    | "batch"
    | "recipes"
    | "jobs"
    | "feed"
    | "access";
  /** Additional edits, applied after the first. */
  readonly also?: readonly Edit[];
}

export const getEdits = (mutant: Mutant): Edit[] => [mutant, ...(mutant.also ?? [])];

const comment = String.raw`//[^\n]*(?:\n|$)|/\*(?:[^*]|\*(?!/))*\*/`;
const gap = String.raw`(?:\s|${comment})*`;

function toPattern(code: string): RegExp {
  const bare = code.replace(new RegExp(comment, "g"), " ").replace(/,(?=\s*[)\]}])/g, "");
  const tokens = bare.match(/\w+|\S/g)!.map((token, i) => {
    const escaped = /\w/.test(token) ? token : `\\${token}`;
    return i > 0 && ")]}".includes(token) ? `(?:,${gap})?${escaped}` : escaped;
  });
  return new RegExp(tokens.join(gap));
}

/** @throws Error unless `from` occurs exactly once and differs from `to`. */
export function applyEdit(source: string, { file, from, to }: Edit): string {
  const parts = source.split(toPattern(from));
  if (parts.length !== 2)
    throw new Error(`expected 1 occurrence in ${file}, found ${parts.length - 1}:\n${from}`);
  if (from === to) throw new Error(`the edit does not change ${file}`);
  return parts.join(to);
}
