/** `mprpc-raft kv txn`: parses a transaction from JSON. */

import type { KeyValue, KeyRange, Namespace, Transaction } from "../../clerk/index.js";
import { getErrorMessage } from "../../lib/errors.js";
import { UsageError } from "../commandLine.js";
import { parseBytes, parseLeaseId, shorten, type Notation } from "./notation.js";

/** One result for each "read". */
type Reads = (KeyValue<Buffer> | KeyValue<Buffer>[] | undefined)[];
type Steps<OtherwiseReads extends Reads = []> = Transaction<
  string | Uint8Array,
  Buffer,
  Reads,
  OtherwiseReads
>;

/**
 * Builds a transaction from `{"if": [...], "do": [...], "else": [...]}`; see `mprpc-raft kv --help`.
 * @throws UsageError quoting the invalid part.
 */
export function parseTransaction(
  clerk: Namespace<string | Uint8Array, Buffer>,
  json: string,
  notation: Notation,
): Steps<Reads> {
  const transaction: Steps = clerk.transaction();
  const reader = new Reader(notation);
  const lists = expectObject(parse(json), { if: "object", do: "object", else: "object" });
  for (const compare of getList(lists, "if")) reader.compare(transaction, expectList(compare));
  for (const step of getList(lists, "do")) reader.step(transaction, expectList(step));
  return transaction.otherwise((steps: Steps) => {
    for (const step of getList(lists, "else")) reader.step(steps, expectList(step));
    return steps;
  });
}

/** Validates only the JSON structure; the Clerk validates the rest. */
class Reader {
  readonly #notation: Notation;

  constructor(notation: Notation) {
    this.#notation = notation;
  }

  compare(transaction: Steps, compare: readonly unknown[]): void {
    const [target, field, relation, operand, ...more] = compare;
    if (relation === undefined || more.length > 0) throw wrong(compare, "a condition");
    if (target === "holding" && compare.length === 3)
      return void transaction.holding({
        key: parseBytes(expectString(field), {}),
        token: relation as number,
      });
    if (field === "value" && typeof operand === "number")
      throw wrong(operand, 'a string: compare integers with the field "number"');
    const isBytes = field === "value" || field === "lease";
    const notation = field === "lease" ? { hex: true } : this.#notation;
    const compared = isBytes ? parseBytes(expectString(operand), notation) : operand;
    const condition = [field as "version", relation as "=", compared as number] as const;
    if (typeof target === "string") transaction.compare(this.#bytes(target), ...condition);
    else transaction.compareRange(this.#range(target), ...condition);
  }

  step(steps: Steps, step: readonly unknown[]): unknown {
    const [name, target, argument, options, ...more] = step;
    const hasOptions = options !== undefined;
    if (more.length > 0 || (hasOptions && name !== "put")) throw wrong(step, "a step");
    switch (name) {
      case "put":
        return steps.put(this.#bytes(target), this.#bytes(argument), parsePutSettings(options));
      case "append":
        return steps.append(this.#bytes(target), this.#bytes(argument));
      case "add":
        return steps.add(this.#bytes(target), argument as number);
      case "delete":
        if (argument !== undefined) throw wrong(step, "a step");
        return typeof target === "string"
          ? steps.delete(this.#bytes(target))
          : steps.deleteRange(this.#range(target));
      case "read": {
        const settings = parseReadSettings(argument);
        return typeof target === "string"
          ? steps.read(this.#bytes(target))
          : steps.readRange(this.#range(target), settings);
      }
      default:
        throw wrong(step, "a step");
    }
  }

  #range(target: unknown): KeyRange {
    const range = expectObject(target, { prefix: "string", from: "string", to: "string" });
    const bounds = Object.entries(range).map(([name, bound]) => [name, this.#bytes(bound)]);
    return Object.fromEntries(bounds) as KeyRange;
  }

  #bytes(text: unknown): Uint8Array {
    return parseBytes(expectString(text), this.#notation);
  }
}

/** A list may be omitted, but null is what a tool such as jq writes for one that it has failed to find. */
function getList(lists: Readonly<Record<string, unknown>>, name: string): readonly unknown[] {
  const { [name]: list = [] } = lists;
  if (list === null)
    throw new UsageError(`"${name}" must be a list, not null; for none, omit it or use []`);
  return expectList(list);
}

function parseReadSettings(options: unknown = {}): object {
  return expectObject(options, { limit: "number", reverse: "boolean" });
}

function parsePutSettings(options: unknown = {}): object {
  const types = { ttlMs: "number", lease: "string", keepTtl: "boolean" };
  const { lease, ...settings } = expectObject(options, types);
  return lease === undefined ? settings : { ...settings, lease: parseLeaseId(expectString(lease)) };
}

function parse(json: string): unknown {
  try {
    return JSON.parse(json);
  } catch (error) {
    // V8 quotes the input, which may be a secret file that was passed by mistake.
    const problem = getErrorMessage(error).replace(/, (\.{3})?".*/s, "");
    throw new UsageError(`invalid JSON in transaction: ${problem}`);
  }
}

/** Checks that `value` is an object whose fields are all listed in `types`, with matching types. */
function expectObject(value: unknown, types: Readonly<Record<string, string>>) {
  const isObject = typeof value === "object" && value !== null && !Array.isArray(value);
  const fields: Record<string, unknown> = isObject ? { ...value } : {};
  const isRight = Object.entries(fields).every(([name, field]) => typeof field === types[name]);
  if (isObject && isRight) return fields;
  throw wrong(value, `an object with ${Object.keys(types).join(", ")}`);
}

function expectList(value: unknown): readonly unknown[] {
  if (Array.isArray(value)) return value as readonly unknown[];
  throw wrong(value, "a list");
}

function expectString(value: unknown): string {
  if (typeof value === "string") return value;
  throw wrong(value, "a string");
}

function wrong(value: unknown, expected: string): UsageError {
  try {
    return new UsageError(`${shorten(JSON.stringify(value) ?? "nothing")} is not ${expected}`);
  } catch {
    return new UsageError(`a value that is nested more than 1,000 levels deep is not ${expected}`);
  }
}
