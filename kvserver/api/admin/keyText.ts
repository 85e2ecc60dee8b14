/**
 * The notation in which the admin UI shows keys and searches for them. Different keys have different texts, and
 * `parseKey` reverses `formatKey`. Both the node and the browser run this module.
 */

/** \xNN denotes a byte only if that byte may need escaping, so that a path such as C:\x64 stands for itself. */
const escapeTail = "x([01][0-9a-fA-F]|20|5[cC]|7[fF]|[89a-fA-F][0-9a-fA-F])";
const escapes = new RegExp(String.raw`\\${escapeTail}`);
/** A backslash that would start an escape, or a space that can't be seen. */
const ambiguous = String.raw`\\(?=${escapeTail})| $`;
const unsafeInText = new RegExp(String.raw`${ambiguous}|(?! )[\p{Cc}\p{Cf}\p{Z}]`, "gu");
const unsafeInBinary = new RegExp(`${ambiguous}|[^ -~]`, "g");

const maxArguments = 4096;
const encoder = new TextEncoder();
const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
const escapedBytes = Array.from(
  { length: 256 },
  (_, byte) => `\\x${byte.toString(16).padStart(2, "0")}`,
);

/** Escapes invisible characters. In a key that is not UTF-8, it escapes all bytes other than printable ASCII. */
export function formatKey(key: Uint8Array): string {
  try {
    return decoder
      .decode(key)
      .replaceAll(unsafeInText, (character) =>
        Array.from(encoder.encode(character), (byte) => escapedBytes[byte]).join(""),
      );
  } catch {
    return toBinaryString(key).replaceAll(
      unsafeInBinary,
      (character) => escapedBytes[character.charCodeAt(0)]!,
    );
  }
}

export function parseKey(text: string): Uint8Array {
  return unescapeBytes(text, escapes);
}

/** Unlike `parseKey`, takes every \xNN for a byte, as `kv --escaped` does. */
export function parseEveryEscape(text: string): Uint8Array {
  return unescapeBytes(text, /\\x([0-9a-fA-F]{2})/);
}

function unescapeBytes(text: string, escape: RegExp): Uint8Array {
  // Odd-numbered parts are the captured hex digits.
  const bytes = text
    .split(escape)
    .flatMap((part, at) =>
      at % 2 === 0 ? [...encoder.encode(part)] : [Number.parseInt(part, 16)],
    );
  return Uint8Array.from(bytes);
}

/** Returns a string with one character per byte. */
export function toBinaryString(bytes: Uint8Array): string {
  let text = "";
  for (let at = 0; at < bytes.length; at += maxArguments)
    text += String.fromCharCode(...bytes.subarray(at, at + maxArguments));
  return text;
}
