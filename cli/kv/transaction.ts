/** `mprpc kv txn`: parses a transaction from JSON. */
import type { KeyValue, Key, KeyRange, Namespace, Transaction } from "../../clerk/index.js";
import { UsageError } from "../../lib/commandLine.js";
import { messageOf } from "../../lib/errors.js";
import { bytesOf, leaseOf, shorten, type Notation } from "./notation.js";

/** One result for each "read". */
type Reads = (KeyValue<Buffer> | KeyValue<Buffer>[] | undefined)[];
type Steps<OtherwiseReads extends Reads = []> = Transaction<
  string | Uint8Array,
  Buffer,
  Reads,
  OtherwiseReads
>;

/**
 * Builds a transaction from `{"if": [...], "do": [...], "else": [...]}`; see `mprpc kv --help`.
 * @throws UsageError quoting the invalid part.
 */
export function transactionOf(clerk: Namespace, json: string, notation: Notation): Steps<Reads> {
  const transaction: Steps = clerk.transaction();
  const reader = new Reader(notation);
  const lists = objectOf(parse(json), { if: "object", do: "object", else: "object" });
  for (const compare of listOf(lists["if"] ?? [])) reader.compare(transaction, listOf(compare));
  for (const step of listOf(lists["do"] ?? [])) reader.step(transaction, listOf(step));
  return transaction.otherwise((steps: Steps) => {
    for (const step of listOf(lists["else"] ?? [])) reader.step(steps, listOf(step));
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
    const isBytes = field === "value" || field === "lease";
    const notation = field === "lease" ? { hex: true } : this.#notation;
    const compared = isBytes ? bytesOf(stringOf(operand), notation) : operand;
    transaction.compare(
      this.#target(target),
      field as "version",
      relation as "=",
      compared as number,
    );
  }

  step(steps: Steps, step: readonly unknown[]): unknown {
    const [name, target, argument, options, ...more] = step;
    const hasOptions = options !== undefined;
    if (more.length > 0 || (hasOptions && name !== "put")) throw wrong(step, "a step");
    switch (name) {
      case "put":
        return steps.put(this.#bytes(target), this.#bytes(argument), putSettingsOf(options));
      case "append":
        return steps.append(this.#bytes(target), this.#bytes(argument));
      case "add":
        return steps.add(this.#bytes(target), argument as number);
      case "delete":
        if (argument !== undefined) throw wrong(step, "a step");
        return steps.delete(this.#target(target));
      case "read": {
        const settings = objectOf(argument ?? {}, { limit: "number", reverse: "boolean" });
        return steps.read(this.#target(target) as KeyRange, settings);
      }
      default:
        throw wrong(step, "a step");
    }
  }

  /** Parses a key or a range. */
  #target(target: unknown): Key | KeyRange {
    if (typeof target === "string") return this.#bytes(target);
    const range = objectOf(target, { prefix: "string", from: "string", to: "string" });
    const bounds = Object.entries(range).map(([name, bound]) => [name, this.#bytes(bound)]);
    return Object.fromEntries(bounds) as KeyRange;
  }

  #bytes(text: unknown): Uint8Array {
    return bytesOf(stringOf(text), this.#notation);
  }
}

function putSettingsOf(options: unknown = {}): object {
  const types = { ttlMs: "number", lease: "string", keepTtl: "boolean" };
  const { lease, ...settings } = objectOf(options, types);
  return lease === undefined ? settings : { ...settings, lease: leaseOf(stringOf(lease)) };
}

function parse(json: string): unknown {
  try {
    return JSON.parse(json);
  } catch (error) {
    throw new UsageError(`the transaction is not valid JSON: ${messageOf(error)}`, {
      cause: error,
    });
  }
}

/** Checks that `value` is an object whose fields are all listed in `types`, with matching types. */
function objectOf(value: unknown, types: Readonly<Record<string, string>>) {
  const isObject = typeof value === "object" && value !== null && !Array.isArray(value);
  const fields: Record<string, unknown> = isObject ? { ...value } : {};
  const isRight = Object.entries(fields).every(([name, field]) => typeof field === types[name]);
  if (isObject && isRight) return fields;
  throw wrong(value, `an object with ${Object.keys(types).join(", ")}`);
}

function listOf(value: unknown): readonly unknown[] {
  if (Array.isArray(value)) return value as readonly unknown[];
  throw wrong(value, "a list");
}

function stringOf(value: unknown): string {
  if (typeof value === "string") return value;
  throw wrong(value, "a string");
}

function wrong(value: unknown, expected: string): UsageError {
  return new UsageError(`${shorten(JSON.stringify(value) ?? "nothing")} is not ${expected}`);
}
