import { spawnSync } from "node:child_process";
import { fileURLToPath } from "node:url";
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { crc32 } from "../../lib/crc32.js";

test("matches the published check value, for a whole array and for a part", () => {
  expect(crc32(Buffer.from("123456789"))).toBe(0xcbf43926);
  expect(crc32(Buffer.from("ab123456789c"), 2, 11)).toBe(0xcbf43926);
});

test("can be computed incrementally from a seed", () => {
  fc.assert(
    fc.property(fc.uint8Array(), fc.uint8Array(), (a, b) => {
      expect(crc32(b, 0, b.length, crc32(a))).toBe(crc32(Buffer.concat([a, b])));
    }),
  );
  expect(crc32(new Uint8Array(new ArrayBuffer(0)), 0, 0, 7)).toBe(7);
});

test("names the supported versions if Node.js lacks zlib.crc32", () => {
  const remove = 'data:text/javascript,import zlib from "node:zlib"; zlib.crc32 = undefined';
  const script = fileURLToPath(new URL("../../dist/kvserver/main.js", import.meta.url));
  const { stderr } = spawnSync(process.execPath, ["--import", remove, script, "--help"], {
    encoding: "utf8",
  });
  expect(stderr).toMatch(/upgrade to 20\.15 .* 22\.2 or later/);
});
