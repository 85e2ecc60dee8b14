import { execFileSync } from "node:child_process";
import { expect, test } from "vitest";
import { parseBytes } from "../../cli/kv/notation.js";
import { parseNamespace } from "../../cli/namespaceFlag.js";
import { formatCliCommand, formatWords, getNamespaceFlag } from "../../lib/shellCommand.js";

const printable = ["a", "", "auth0|1", "r (1).pdf", "नमस्ते", "it's", 'a"b', "a  b ", "$(echo x)"];
const special = ["`echo x`", "~", "*", "=sh", "a\\x41", "%s", "#", "a;b", "{a,b}", "!", "-n"];
const unprintable = ["a\nb", "\x1b[2J", "-\t%s'\\", "a\u202eb", "a\u00a0b", "\ufeffa", "\x7f1"];

function parseInShell(text: string, shell = "sh"): string[] {
  expect(text).not.toMatch(/(?! )[\p{C}\p{Z}]/u);
  const output = execFileSync(shell, ["-c", `printf '%s\\0' ${text}`]);
  return output.toString().split("\0").slice(0, -1);
}

test.skipIf(process.platform === "win32")("a shell reads the same words", () => {
  const words = [...printable, ...special, ...unprintable];
  expect(parseInShell(formatWords(words))).toEqual(words);
  expect(parseInShell(formatWords(["a\n\n", "\n"]), "bash")).toEqual(["a\n\n", "\n"]);
});

test.skipIf(process.platform === "win32")("the CLI reads the same bytes", () => {
  const texts = [...printable, ...special, ...unprintable, "a\n", "a\0b", "\ufffd"];
  for (const bytes of [...texts.map((text) => Buffer.from(text)), Buffer.of(0xff, 0x5c)]) {
    const args = parseInShell(formatCliCommand({ words: ["kv", "get"], operands: [bytes] }));
    const escaped = args.includes("--escaped");
    expect(parseBytes(args.at(-1)!, { escaped })).toEqual(bytes);
  }
});

test("an operand is never read as a flag", () => {
  const command = { words: ["queue", "retry"], flags: ["--json"], operands: ["mail", "--all"] };
  expect(formatCliCommand(command, { connection: ["-f", "my nodes"] })).toBe(
    "npx mprpc-raft queue retry -f 'my nodes' --json -- mail --all",
  );
});

test("on Windows, stored data can't end its quotes or be expanded", () => {
  const command = { words: ["queue", "dead"], operands: [Buffer.from('"&$(a)%b%')] };
  expect(formatCliCommand(command, { connection: ["-f", "C:\\a b"], platform: "win32" })).toBe(
    String.raw`npx mprpc-raft queue dead -f "C:\a b" --escaped "\x22\x26\x24\x28a\x29\x25b\x25"`,
  );
});

test("a namespace means the same with and without --escaped", () => {
  for (const prefix of ["app/", "app", "é/", "hex:61", "hex:/", "a\\x41/", "\n/", "नमस्ते"])
    for (const escaped of [false, true]) {
      const [, namespace] = getNamespaceFlag(Buffer.from(prefix));
      expect(parseNamespace({ namespace, escaped })).toEqual(Buffer.from(prefix));
    }
  expect(getNamespaceFlag(new Uint8Array())).toEqual([]);
});
