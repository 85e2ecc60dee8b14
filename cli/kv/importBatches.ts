/** Validates the input of `mprpc-raft kv import`, and divides it into transactions. */

import { createHash } from "node:crypto";
import { kvDefaults } from "../../kvserver/options.js";
import { KiB } from "../../lib/bytes.js";
import { getErrorMessage } from "../../lib/errors.js";
import { quoteKey } from "../../lib/escape.js";
import { reservedPrefix } from "../../proto/keyValue.js";
import { replicated } from "../../proto/limits.js";
import { splitLines } from "../commandLine.js";
import { ExportParser, type ExportedKey } from "./exportFormat.js";
import { isReserved } from "./notation.js";

export interface ImportedKey extends ExportedKey {
  readonly line: number;
}

export interface Batch {
  /** They include the namespace. */
  readonly keys: readonly ImportedKey[];
  readonly isLast: boolean;
}

export interface ImportRules {
  readonly namespace: Uint8Array;
  /** Maximum total size of the keys and values in one request. */
  readonly maxBytes: number;
  readonly ttlIfUnknownMs: number | undefined;
  /** Whether to accept a value that exceeds one request. Its key gets a batch of its own. */
  readonly splitsLarge: boolean;
}

/** Each key takes a check and a put. */
const maxBatchKeys = replicated.maxTxnItems / 2;
/** Upper bound on the tags and lengths of those two, and on the TTL. */
const keyOverheadBytes = 48;
/** JSON needs up to six characters for a byte. */
const maxLineBytes = 6 * (kvDefaults.maxKeyBytes + replicated.maxValueBytes) + KiB;
/** Longer keys are remembered by their digest. */
const maxRememberedKeyBytes = 64;

/**
 * Yields the last batch only once the whole input has proved valid.
 * @throws Error with the number of the invalid line.
 */
export async function* readBatches(
  input: AsyncIterable<Uint8Array>,
  rules: ImportRules,
): AsyncGenerator<Batch> {
  const parser = new ExportParser();
  const firstLines = new Map<string, number>();
  let keys: ImportedKey[] = [];
  let [line, batchBytes] = [0, 0];

  const parse = (text: Buffer): ImportedKey | undefined => {
    try {
      const parsed = parser.parse(text);
      if (parsed === undefined) return undefined;
      const key = Buffer.concat([rules.namespace, parsed.key]);
      const imported = { key, value: parsed.value, deadlineMs: parsed.deadlineMs, line };
      checkKey(imported, rules);
      checkUnique(imported, firstLines);
      return imported;
    } catch (cause) {
      throw new Error(`line ${line}: ${getErrorMessage(cause)}`, { cause });
    }
  };

  for await (const lines of splitLines(input, maxLineBytes))
    for (const text of lines) {
      line++;
      const imported = parse(text);
      if (imported === undefined) continue;
      const size = countBytes(imported) + keyOverheadBytes;
      const fits = keys.length < maxBatchKeys && batchBytes + size <= rules.maxBytes;
      if (!fits && keys.length > 0) {
        yield { keys, isLast: false };
        [keys, batchBytes] = [[], 0];
      }
      keys.push(imported);
      batchBytes += size;
    }
  parser.finish();
  yield { keys, isLast: true };
}

/** The key is sent twice: in the check, and in the put. */
function countBytes({ key, value }: ImportedKey): number {
  return 2 * key.length + value.length;
}

/** Returns how much of a key's value fits in one request. */
export function getMaxPartBytes(key: Buffer, rules: ImportRules): number {
  return rules.maxBytes - 2 * key.length;
}

function checkKey(imported: ImportedKey, rules: ImportRules): void {
  const { key, value, deadlineMs } = imported;
  if (key.length > kvDefaults.maxKeyBytes)
    throw new Error(`the key is too long: ${key.length} bytes (limit ${kvDefaults.maxKeyBytes})`);
  if (value.length > replicated.maxValueBytes)
    throw new Error(
      `the value of ${quoteKey(key)} is too large: ${value.length} bytes (limit ${replicated.maxValueBytes})`,
    );
  if (value.length > getMaxPartBytes(key, rules) && !rules.splitsLarge)
    throw new Error(
      `the value of ${quoteKey(key)} is too large for one request (${value.length} bytes): ` +
        "add --split-large to write it in several appends, between which other clients can see a part of it",
    );
  // For example, a lock's key without its lease would never be released.
  if (isReserved(key) && !isReserved(rules.namespace))
    throw new Error(
      `${quoteKey(key)} is under ${reservedPrefix}, which is reserved for jobs, schedules and locks`,
    );
  if (deadlineMs === "unknown" && rules.ttlIfUnknownMs === undefined)
    throw new Error(
      `${quoteKey(key)} had a TTL, but its deadline is unknown: give such keys a new TTL with --ttl-if-unknown MS`,
    );
}

function checkUnique({ key, line }: ImportedKey, firstLines: Map<string, number>): void {
  const id =
    key.length > maxRememberedKeyBytes
      ? createHash("sha256").update(key).digest("binary")
      : key.toString("latin1");
  const first = firstLines.get(id);
  if (first !== undefined)
    throw new Error(`duplicate key ${quoteKey(key)}, first on line ${first}`);
  firstLines.set(id, line);
}
