/** The `mprpc kv` subcommands that read and write keys. */
import { readFile } from "node:fs/promises";
import {
  type KeyValue,
  type KeyRange,
  type PutOptions,
  type ReadOptions,
} from "../../clerk/index.js";
import { deleteAll } from "../../clerk/deleteAll.js";
import { complain, exitCodes, parseInteger, readInput, UsageError } from "../../lib/commandLine.js";
import { messageOf } from "../../lib/errors.js";
import { rpcDefaults } from "../../rpc/options.js";
import type { Given } from "./given.js";
import { bytesOf, leaseOf, quoted } from "./notation.js";
import { Printer } from "./printer.js";
import { transactionOf } from "./transaction.js";

/** An escaped byte takes four characters. */
const maxInputBytes = rpcDefaults.maxRequestBytes * 4;
const maxNumber = Number.MAX_SAFE_INTEGER;

export async function put(given: Given): Promise<number> {
  const { ttl, lease } = given.values;
  const options: PutOptions = {
    ttlMs: ttl === undefined ? undefined : parseInteger("--ttl", ttl, 1, maxNumber),
    lease: lease === undefined ? undefined : leaseOf(lease),
  };
  const written = await given.clerk.put(keyOf(given), await valueOf(given), options);
  return printResult(given, written, "");
}

export async function append(given: Given): Promise<number> {
  const written = await given.clerk.append(keyOf(given), await valueOf(given));
  return printResult(given, written, "");
}

export async function add(given: Given): Promise<number> {
  const sum = await given.clerk.add(keyOf(given), numberOf(given.operands[1]));
  return printResult(given, { value: sum }, `${sum}\n`);
}

export async function get(given: Given): Promise<number> {
  const { clerk, values, terminal } = given;
  if (values.prefix === true) return list(given);
  const printer = new Printer(terminal, values);
  const isJson = values.json === true;
  // `getEntry` does not work in clusters with C++ nodes.
  const entry = isJson ? await clerk.getEntry(keyOf(given), readOf(given)) : undefined;
  const value = isJson ? entry?.value : await clerk.get(keyOf(given), readOf(given));
  if (entry !== undefined) await printer.json(printer.jsonOf(entry));
  else if (value !== undefined) await printer.value(value);
  else complain(terminal, "key not found");
  return value === undefined ? exitCodes.failed : exitCodes.done;
}

export async function list(given: Given): Promise<number> {
  const { clerk, values, terminal } = given;
  const printer = new Printer(terminal, values);
  const entries = clerk.list(prefixOf(given), { keysOnly: values.keys, ...readOf(given) });
  if (values.json === true) {
    for await (const entry of entries) await printer.json(printer.jsonOf(entry));
    return exitCodes.done;
  }
  await printer.entries(entries);
  return exitCodes.done;
}

export async function count(given: Given): Promise<number> {
  const found = await given.clerk.count(prefixOf(given), readOf(given));
  return printResult(given, { count: found }, `${found}\n`);
}

export async function del(given: Given): Promise<number> {
  const deleted = await deleteAll(given.clerk, targetOf(given));
  return printResult(given, deleted, `${deleted.count}\n`);
}

/** Runs until the process is interrupted with Ctrl-C. */
export async function watch(given: Given): Promise<number> {
  const { clerk, values, terminal } = given;
  const { from, initial } = values;
  const fromRevision = from === undefined ? undefined : parseInteger("--from", from, 1, maxNumber);
  const printer = new Printer(terminal, values);
  for await (const event of clerk.watch(targetOf(given), { fromRevision, initial })) {
    if (values.json === true) await printer.json(printer.jsonOfEvent(event));
    else await printer.event(event);
  }
  return exitCodes.done;
}

export async function txn(given: Given): Promise<number> {
  const { clerk, operands, values, terminal } = given;
  const [file = "-"] = operands;
  const json = await (file === "-" ? readInput(terminal, maxInputBytes) : readFile(file));
  const transaction = transactionOf(clerk, json.toString(), values);
  const { ok, revision, reads } = await transaction.commit();
  const printer = new Printer(terminal, values);
  if (values.json === true) {
    try {
      await printer.json({ ok, revision, reads: reads.map((read) => jsonOfRead(printer, read)) });
    } catch (error) {
      // Exit code 1 would wrongly imply that nothing was written.
      complain(terminal, `the transaction was applied, but ${messageOf(error)}`);
      return exitCodes.mayHaveHappened;
    }
  } else {
    const entries = reads.flat().filter((entry) => entry !== undefined);
    if (entries.length > 0) await printer.entries(entries);
    if (!ok) complain(terminal, "a transaction condition was not met");
  }
  return ok ? exitCodes.done : exitCodes.failed;
}

// --- helpers

function jsonOfRead(
  printer: Printer,
  read: KeyValue<Buffer>[] | KeyValue<Buffer> | undefined,
): unknown {
  if (Array.isArray(read)) return read.map((entry) => printer.jsonOf(entry));
  return read === undefined ? null : printer.jsonOf(read);
}

function keyOf({ operands, values }: Given): Uint8Array {
  return bytesOf(operands[0]!, values);
}

function numberOf(text = ""): number {
  const number = /^[+-]?[0-9]+$/.test(text) ? Number(text) : Number.NaN;
  if (Number.isSafeInteger(number)) return number;
  throw new UsageError(`NUMBER must be an integer within ±(2^53 - 1), not ${quoted(text)}`);
}

function readOf({ values }: Given): Pick<ReadOptions, "maxAgeMs"> {
  const maxAge = values["max-age"];
  return maxAge === undefined ? {} : { maxAgeMs: parseInteger("--max-age", maxAge, 0, maxNumber) };
}

/** Returns the prefix range for the first operand, or all keys if there is none. */
function prefixOf({ operands, values }: Given): KeyRange {
  return { prefix: bytesOf(operands[0] ?? "", values) };
}

function targetOf(given: Given): Uint8Array | KeyRange {
  return given.values.prefix === true ? prefixOf(given) : keyOf(given);
}

async function valueOf({ operands, values, terminal }: Given): Promise<Uint8Array> {
  const value = operands[1]!;
  if (value !== "-") return bytesOf(value, values);
  const input = await readInput(terminal, maxInputBytes);
  const isPlain = values.hex !== true && values.escaped !== true;
  return isPlain ? input : bytesOf(input.toString().trim(), values);
}

/** Prints `result` with `--json`, otherwise `text`. */
async function printResult(
  { values, terminal }: Given,
  result: object,
  text: string,
): Promise<number> {
  if (values.json === true) await new Printer(terminal, values).json(result);
  else await terminal.writeOut(text);
  return exitCodes.done;
}
