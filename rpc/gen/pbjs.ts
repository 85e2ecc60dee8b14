/**
 * Runs pbjs and patches its output. Generation fails if a different pbjs version emits code that the patches do not
 * recognize.
 */
import type protobuf from "protobufjs";
import { optionalImport } from "../../lib/errors.js";
import type { Int64 } from "./fields.js";

export interface Module {
  readonly js: string;
  readonly dts: string;
}

/** The function behind `pbjs --target static-module`; missing from the pbjs typings. */
type Generate = (
  root: protobuf.Root,
  options: Readonly<Record<string, unknown>>,
  done: (error: Error | null, js?: string, dts?: string) => void,
) => void;

const options = {
  target: "static-module",
  wrap: "esm",
  dts: true,
  "keep-case": true,
  verify: false,
  delimited: false,
  typeurl: false,
  service: false,
};

/** Generates the message classes. */
export async function runPbjs(root: protobuf.Root, int64: Int64): Promise<Module> {
  const generate = await loadGenerate();
  // JSON has no bigints, so the generated toObject and toJSON would fail.
  const integers =
    int64 === "bigint" ? { "force-long": true, convert: false } : { "force-number": true };
  const made = await new Promise<Module>((resolve, reject) => {
    generate(root, { ...options, ...integers }, (error, js = "", dts = "") => {
      if (error === null) resolve({ js, dts });
      else reject(error);
    });
  });
  const js = withStrictKeys(withoutComments(made.js), int64);
  return int64 === "bigint"
    ? { js: withBigints(js), dts: bigintTypes(made.dts) }
    : { js, dts: withoutLong(made.dts) };
}

/** Loads protobufjs-cli lazily, because it is an optional dependency. */
async function loadGenerate(): Promise<Generate> {
  const loading = import("protobufjs-cli/pbjs.js");
  const pbjs = await optionalImport(loading, "the generator", ["protobufjs-cli"]);
  return Reflect.get(pbjs.default, "generate") as Generate;
}

/** Strips the comments; the .d.ts keeps them. */
function withoutComments(js: string): string {
  return js
    .replaceAll(/^ *\/\*\*\n(?: *\*[^\n]*\n)*? *\*\/\n/gm, "")
    .replaceAll(/\/\* id \d+, wireType \d =\*\//g, "")
    .replaceAll(/\n{2,}/g, "\n");
}

/** Patches the encoders to convert map keys from JavaScript strings to their declared type. */
function withStrictKeys(js: string, int64: Int64): string {
  const key64 = int64 === "bigint" ? "$bigintKey" : "$integerKey";
  return js
    .replaceAll(/\.((?:u|s)?int32|s?fixed32)\(keys\[i\]\)/g, ".$1($integerKey(keys[i]))")
    .replaceAll(/\$util\.longFromKey\(keys\[i\], (?:true|false)\)/g, `${key64}(keys[i])`)
    .replaceAll("$util.boolFromKey(keys[i])", "$booleanKey(keys[i])");
}

const type64 = /\.(u?int64|sint64|s?fixed64)(s?)\(/g;

/** Rewrites the code to read, write and compare bigints. */
function withBigints(js: string): string {
  const changed = js
    .replaceAll(type64, (_all, type: string, many: string) => `.big${capital(type)}${many}(`)
    .replaceAll(
      /\$util\.Long \? \$util\.Long\.fromBits\((-?\d+), ?(-?\d+), ?(true|false)\) : -?[\d.e+]+/g,
      (_all, low: string, high: string, unsigned: string) =>
        `${fromHalves(Number(low), Number(high), unsigned === "true")}n`,
    )
    .replaceAll(/\$util\.Long \? \$util\.Long\.fromNumber\(0, (?:true|false)\) : 0/g, "0n")
    .replaceAll(
      /typeof \(value = (reader\.\w+\(\))\) === "object" \? value\.low \|\| value\.high : value !== 0/g,
      "(value = $1) !== 0n",
    )
    .replaceAll(
      /\(typeof (message\S+) === "object" \? \1\.low \|\| \1\.high : \1 !== 0\)/g,
      "$1 !== 0n",
    );
  if (/\bLong\b|\.low\b/.test(changed.replaceAll("$util.longToHash", ""))) {
    throw new Error("unsupported pbjs version: unrecognized 64-bit integer handling in its output");
  }
  return changed;
}

function fromHalves(low: number, high: number, unsigned: boolean): bigint {
  const bits = (BigInt(high >>> 0) << 32n) | BigInt(low >>> 0);
  return unsigned ? bits : BigInt.asIntN(64, bits);
}

function capital(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1);
}

const longImport = 'import Long = require("long");\n';

/** Removes the `long` import, which pbjs emits even when it is unused. */
function withoutLong(dts: string): string {
  return dts.replace(longImport, "");
}

/** Replaces the type `Long` with `bigint`, except in comments and longer identifiers. */
function bigintTypes(dts: string): string {
  return withoutLong(dts)
    .split("\n")
    .map((line) =>
      /^\s*(?:\*|\/\*)/.test(line)
        ? line
        : line.replaceAll(/(?<![\w.$])Long(?=[[\]|);,} ]|$)/g, "bigint"),
    )
    .join("\n");
}
