/**
 * Formats the commands that a user may paste into a shell. The result never contains a control character. The CLI
 * and the browser both run this module, so it uses no API of Node.js.
 */

/** A call of `mprpc-raft`. */
export interface CliCommand {
  /** The words that precede all flags, such as `["queue", "retry"]`. */
  readonly words: readonly string[];
  /** Each flag and each value is a word. */
  readonly flags?: readonly string[];
  /** Pass data from the store as bytes. If it is not printable text, the command gets `--escaped`. */
  readonly operands?: readonly (string | Uint8Array)[];
}

export interface CommandContext {
  /** The flags that select the cluster. */
  readonly connection?: readonly string[];
  /** `process.platform`, if the command is for this machine. Default: the command is for a POSIX shell. */
  readonly platform?: string;
}

/** U+FFFD stands for invalid UTF-8, and a browser may copy any other space as U+0020. */
const unprintable = /(?! )[\p{Cc}\p{Cf}\p{Z}\ufffd]/u;
/** The characters on which cmd.exe or PowerShell acts within double quotes. */
const activeOnWindows = /["“”„$%!`\\^&|<>]/;

const encoder = new TextEncoder();
const decoder = new TextDecoder("utf-8", { ignoreBOM: true });

export function formatCliCommand(
  { words, flags = [], operands = [] }: CliCommand,
  { connection = [], platform }: CommandContext = {},
): string {
  const needsEscapes = operands.some((it) => typeof it !== "string" && !isText(it, platform));
  const texts = operands.map(needsEscapes ? escapeOperand : toText);
  return formatWords(
    [
      "npx",
      "mprpc-raft",
      ...words,
      ...connection,
      ...flags,
      ...(needsEscapes ? ["--escaped"] : []),
      // Otherwise, a job with the ID "--all" would select all jobs.
      ...(texts.some((text) => text.startsWith("-")) ? ["--"] : []),
      ...texts,
    ],
    platform,
  );
}

/** Quotes each word that needs it. */
export function formatWords(words: readonly string[], platform?: string): string {
  return words.map(platform === "win32" ? quoteForWindows : quoteForPosix).join(" ");
}

/** Returns the flag that selects a namespace, in a form that means the same with and without `--escaped`. */
export function getNamespaceFlag(prefix: Uint8Array): string[] {
  if (prefix.length === 0) return [];
  const text = toText(prefix);
  // The CLI accepts a prefix that lacks a separator only as bytes.
  const isPlain = /^[\p{L}\p{M}\p{N} _./:@+=,#{}-]*[ _./:@+=,#{}-]$/u.test(text);
  return ["--namespace", isPlain ? text : `hex:${Array.from(prefix, toHex).join("")}`];
}

function isText(bytes: Uint8Array, platform: string | undefined): boolean {
  const text = toText(bytes);
  return !unprintable.test(text) && !(platform === "win32" && activeOnWindows.test(text));
}

function toText(operand: string | Uint8Array): string {
  return typeof operand === "string" ? operand : decoder.decode(operand);
}

function escapeOperand(operand: string | Uint8Array): string {
  const bytes = typeof operand === "string" ? encoder.encode(operand) : operand;
  return escapeSymbols(bytes, (byte) => `\\x${toHex(byte)}`);
}

function quoteForPosix(word: string): string {
  // zsh expands a word that starts with "=".
  if (/^(?!=)[\w./:=@+,-]+$/.test(word)) return word;
  if (!unprintable.test(word)) return `'${word.replaceAll("'", `'\\''`)}'`;
  // Only $'…' can express a final newline, but shells older than POSIX.1-2024 may lack it.
  const start = word.replace(/\n+$/, "");
  const format = escapeSymbols(encoder.encode(start), toOctalEscape).replace(/^-/, "\\055");
  return `"$(printf '${format}')"${"$'\\n'".repeat(word.length - start.length)}`;
}

function quoteForWindows(word: string): string {
  // Its shells share no escape for a control character, and its file names contain none.
  return /^[\w./:=-]+$/.test(word) ? word : `"${word.replaceAll(/\p{Cc}/gu, "?")}"`;
}

/** Escapes every byte to which a shell or `printf` could give a meaning. */
function escapeSymbols(bytes: Uint8Array, escape: (byte: number) => string): string {
  const format = (byte: number): string => {
    const character = String.fromCharCode(byte);
    return /[\w./:-]/.test(character) ? character : escape(byte);
  };
  return Array.from(bytes, format).join("");
}

function toHex(byte: number): string {
  return byte.toString(16).padStart(2, "0");
}

function toOctalEscape(byte: number): string {
  return `\\${byte.toString(8).padStart(3, "0")}`;
}
