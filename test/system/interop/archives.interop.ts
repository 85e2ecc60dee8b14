import { execFileSync } from "node:child_process";
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { encodeBoostOp, type Op, decodeBoostOp } from "../../../kvserver/state/cpp/boostOp.js";
import { cppBinary } from "./cppProcesses.js";
import { fromHex, toHex } from "./vectorFiles.js";

/** Differential test of the Boost archive codec against the real Boost library. */

/** Archive version of the installed library. Nodes write the lowest compatible version. */
const libraryVersion = 18;
const runs = 2_000;

const someBytes = fc.uint8Array({ maxLength: 200 }).map((bytes) => Buffer.from(bytes));
/** Bytes that are significant in the archive syntax. */
const trickyBytes = fc
  .array(fc.constantFrom(" ", "0", "9", "22", "\n", "\0", "\x1a", "\xff", "\r\n", "-1", "\t"))
  .map((parts) => Buffer.from(parts.join(""), "latin1"));
const anyBytes = fc.oneof(someBytes, trickyBytes);
const int32 = fc.oneof(
  fc.integer({ min: -(2 ** 31), max: 2 ** 31 - 1 }),
  fc.constantFrom(0, -(2 ** 31), 2 ** 31 - 1),
);
const anyOp = fc.record({
  operation: fc.constantFrom("Put", "Append", "Get"),
  key: anyBytes,
  value: anyBytes,
  clientId: anyBytes,
  requestId: int32,
  firstUnfinished: fc.constant(0),
  logTimeMs: fc.constant(0),
  owner: fc.constant(new Uint8Array(0)),
}) as fc.Arbitrary<Op>;

function cppReads(archives: readonly Uint8Array[]): string[] {
  const input = archives.map((archive) => `${toHex(archive)}\n`).join("");
  const output = execFileSync(cppBinary, ["archives"], { input, maxBuffer: 64 << 20 });
  return output.toString().trimEnd().split("\n");
}

const fieldsOf = ({ operation, key, value, clientId, requestId }: Op): string =>
  [toHex(Buffer.from(operation)), toHex(key), toHex(value), toHex(clientId), requestId].join(",");

test(`Boost and the codec interoperate and write identical bytes: ${runs} random ops`, () => {
  const ops = fc.sample(anyOp, { numRuns: runs, seed: 7 });
  const lines = cppReads(ops.map((op) => encodeBoostOp(op)));
  expect(lines).toHaveLength(runs);
  for (const [i, op] of ops.entries()) {
    const written = lines[i]!.slice(lines[i]!.lastIndexOf(",") + 1);
    expect(lines[i]).toBe(`${fieldsOf(op)},${written}`);
    expect(toHex(encodeBoostOp(op, { version: libraryVersion }))).toBe(written);
    expect(fieldsOf(decodeBoostOp(fromHex(written)))).toBe(fieldsOf(op));
  }
});
