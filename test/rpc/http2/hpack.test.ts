import { expect, test } from "vitest";
import { HpackDecoder } from "../../../rpc/http2/hpackDecoder.js";
import { hex } from "../support.js";

function decode(decoder: HpackDecoder, encoded: string): unknown {
  const block = hex(encoded.replaceAll(" ", ""));
  return decoder.decode(block, 0, block.length);
}

const get = (scheme: string, path: string): string[] => [
  ":method",
  "GET",
  ":scheme",
  scheme,
  ":path",
  path,
  ":authority",
  "www.example.com",
];

test("decodes the examples of RFC 7541, C.4: Huffman coding and a growing dynamic table", () => {
  const decoder = new HpackDecoder(1000);
  const first = "8286 8441 8cf1 e3c2 e5f2 3a6b a0ab 90f4 ff";
  expect(decode(decoder, first)).toEqual(get("http", "/"));
  expect(decode(decoder, "8286 84be 5886 a8eb 1064 9cbf")).toEqual([
    ...get("http", "/"),
    "cache-control",
    "no-cache",
  ]);
  expect(decode(decoder, "8287 85bf 4088 25a8 49e9 5ba9 7d7f 8925 a849 e95b b8e8 b4bf")).toEqual([
    ...get("https", "/index.html"),
    "custom-key",
    "custom-value",
  ]);
});

test("a repeated header block is decoded against the current dynamic table", () => {
  const decoder = new HpackDecoder(1000);
  expect(decode(decoder, "40 01 61 01 31")).toEqual(["a", "1"]);
  const list = decode(decoder, "be");
  expect(list).toEqual(["a", "1"]);
  expect(decode(decoder, "be")).toBe(list);
  expect(decode(decoder, "40 01 62 01 32")).toEqual(["b", "2"]);
  expect(decode(decoder, "be")).toEqual(["b", "2"]);
  // The table fits one 34-byte field; a larger field empties it.
  expect(decode(decoder, "3f 03 40 01 61 01 31")).toEqual(["a", "1"]);
  expect(decode(decoder, "be 40 01 62 02 32 32")).toEqual(["a", "1", "b", "22"]);
  expect(() => decode(decoder, "be 40 01 62 02 32 32")).toThrow("invalid table index 62");
});

test("the oldest fields are evicted from a full table", () => {
  const decoder = new HpackDecoder(1000);
  // The table fits two 34-byte fields.
  expect(decode(decoder, "3f 26 40 01 61 01 31 40 01 62 01 32")).toEqual(["a", "1", "b", "2"]);
  expect(decode(decoder, "bf be")).toEqual(["a", "1", "b", "2"]);
  expect(decode(decoder, "40 01 63 01 33 be bf")).toEqual(["c", "3", "c", "3", "b", "2"]);
  expect(() => decode(decoder, "c0")).toThrow("invalid table index 64");
  // A field that is larger than the table empties it.
  decode(decoder, `40 01 61 28 ${"31".repeat(40)}`);
  expect(() => decode(decoder, "be")).toThrow("invalid table index 62");
});

test("an oversized header list is decoded completely but discarded", () => {
  const decoder = new HpackDecoder(100);
  expect(decode(decoder, `40 01 61 14 ${"31".repeat(20)} be be 40 01 62 01 32`)).toBe(null);
  expect(decode(decoder, "be")).toEqual(["b", "2"]);
});

test.each([
  ["41", "truncated field"],
  ["40 05 61", "truncated string"],
  ["80", "invalid table index 0"],
  ["ff ff ff ff ff 7f", "integer overflow"],
  ["82 20", "invalid dynamic table size update"],
  ["3f e2 1f", "invalid dynamic table size update"],
  ["40 01 61 84 ff ff ff fc", "invalid Huffman encoding"],
])("rejects %s: %s", (encoded, reason) => {
  expect(() => decode(new HpackDecoder(1000), encoded)).toThrow(reason);
});
