/** Parses `--namespace`, for all commands that have it. */

import { lacksSeparator } from "../clerk/checks.js";
import { toHex } from "../lib/bytes.js";
import { formatWords } from "../lib/shellCommand.js";
import { UsageError } from "./commandLine.js";
import { parseBytes, quoted, type Notation } from "./kv/notation.js";

interface NamespaceValues extends Notation {
  readonly namespace?: string | undefined;
}

/**
 * Returns the prefix. `hex:BYTES` ends in a letter or digit, so it can't be mistaken for a valid text.
 * @throws UsageError for a text that does not end in a separator.
 */
export function parseNamespace({ namespace = "", ...notation }: NamespaceValues): Uint8Array {
  if (namespace.startsWith("hex:") && lacksSeparator(namespace))
    return parseBytes(namespace.slice("hex:".length), { hex: true });
  const prefix = parseBytes(namespace, notation);
  const endsInByte = notation.hex || (notation.escaped && /\\x..$/i.test(namespace));
  if (endsInByte || !lacksSeparator(namespace)) return prefix;
  throw new UsageError(
    `the prefix ${quoted(namespace)} would also cover the keys of ${quoted(`${namespace}2`)}. ` +
      `End a new prefix with a separator: ${formatWords(["--namespace", `${namespace}/`], process.platform)}. If it already ` +
      `holds keys, which a separator would hide, pass it as bytes: --namespace hex:${toHex(prefix)}`,
  );
}
