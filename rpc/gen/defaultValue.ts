import protobuf from "protobufjs";
import type { Tokens } from "./tokenizer.js";

const floatLiteral = /^(?:inf|nan|0x[\da-f]+|(?:\d+\.?\d*|\.\d+)(?:e[+-]?\d+)?)$/i;
const escapes = new Map(Array.from("\n\r\t\"'\\", (char, index) => [char, "nrt\"'\\"[index]]));

/** Reads the default value of a field of `type`, and returns it as protoc writes it in a descriptor. */
export function readDefaultValue(tokens: Tokens, type: string): string {
  if (!Object.hasOwn(protobuf.types.basic, type)) return tokens.readName();
  if (type === "bool") return tokens.read(/^(?:true|false)$/, "true or false");
  if (type === "string") return tokens.readString();
  if (type === "bytes") return escapeBytes(tokens.readBytes());
  if (type === "float" || type === "double") {
    const sign = tokens.accept("-") ? "-" : "";
    const text = tokens.read(floatLiteral, "a number");
    if (text === "nan") return text;
    const value = text === "inf" ? Infinity : Number(text.replace(/^0(?=[0-7]+$)/, "0o"));
    return sign + formatFloat(value, type === "float");
  }
  const size = 1n << BigInt(type.slice(-2));
  const min = /^(?:uint|fixed)/.test(type) ? 0n : -size / 2n;
  return String(tokens.readInteger(min, min + size - 1n));
}

function escapeBytes(bytes: Buffer): string {
  return bytes
    .toString("latin1")
    .replaceAll(
      /[^ -~]|["'\\]/g,
      (char) => `\\${escapes.get(char) ?? char.charCodeAt(0).toString(8).padStart(3, "0")}`,
    );
}

/** Formats like C's `%g`, with the lower of two precisions if that preserves the value. */
function formatFloat(exact: number, isSingle: boolean): string {
  const round = isSingle ? Math.fround : Number;
  const value = round(exact);
  if (value === Infinity) return "inf";
  const [low, high] = isSingle ? [6, 9] : [15, 17];
  const precision = round(Number(value.toPrecision(low))) === value ? low : high;
  const [mantissa, exponent] = value.toExponential(precision - 1).split("e") as [string, string];
  if (Number(exponent) >= -4 && Number(exponent) < precision)
    return trimZeros(value.toPrecision(precision));
  return `${trimZeros(mantissa)}e${exponent[0]}${exponent.slice(1).padStart(2, "0")}`;
}

function trimZeros(decimal: string): string {
  return decimal.includes(".") ? decimal.replace(/\.?0*$/, "") : decimal;
}
