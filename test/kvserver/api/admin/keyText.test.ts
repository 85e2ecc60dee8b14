import { expect, test } from "vitest";
import { formatKey, parseKey } from "../../../../kvserver/api/admin/keyText.js";

test.each([
  ["C:\\x64\\app", "C:\\x64\\app"],
  ["C:\\x86\\app", "C:\\x5cx86\\app"],
  ["a b\n", "a b\\x0a"],
  ["a ", "a\\x20"],
  ["é\u0085\u202e", "é\\xc2\\x85\\xe2\\x80\\xae"],
])("the key %j is displayed as %s", (key, text) => {
  expect(formatKey(Buffer.from(key))).toBe(text);
});

test("the displayed text of a key parses to that key", () => {
  const texts = ["", "\\", "x", "5c", "0A", "64", " ", "\n", "é", "\u0085", "\ufeff"];
  const parts = [...texts.map((text) => Buffer.from(text)), Buffer.of(0x85)];
  const pairs = parts.flatMap((a) => parts.map((b) => Buffer.concat([a, b])));
  const keys = pairs.flatMap((a) => pairs.map((b) => Buffer.concat([a, b])));
  expect(keys.filter((key) => !key.equals(parseKey(formatKey(key))))).toEqual([]);
});
