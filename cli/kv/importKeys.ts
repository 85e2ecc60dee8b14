/** `mprpc-raft kv import`: writes the keys of an export, in as few transactions as possible. */

import { once } from "node:events";
import { createReadStream } from "node:fs";
import { stat } from "node:fs/promises";
import { getInternals } from "../../clerk/clerk.js";
import { bytes, ClerkError, type Namespace } from "../../clerk/index.js";
import { clerkDefaults } from "../../clerk/options.js";
import { getErrorMessage } from "../../lib/errors.js";
import { quoteKey } from "../../lib/escape.js";
import { replicated } from "../../proto/limits.js";
import { exitCodes, parseInteger, printError, UsageError } from "../commandLine.js";
import { parseTimeout } from "../openClerk.js";
import { readBatches, type ImportedKey, type ImportRules } from "./importBatches.js";
import type { KvContext } from "./kvContext.js";
import { formatKeyCount } from "./notation.js";
import { StatusLine } from "./statusLine.js";

/** What an import does with a key. */
type Action = "created" | "overwritten" | "unchanged" | "skipped" | "conflicting" | "expired";

interface Step {
  readonly imported: ImportedKey;
  readonly action: Action;
  readonly ttlMs: number | undefined;
}

class Tally {
  readonly counts: Record<Action, number> = {
    created: 0,
    overwritten: 0,
    unchanged: 0,
    skipped: 0,
    conflicting: 0,
    expired: 0,
  };
  total = 0;
  #firstConflict: ImportedKey | undefined;

  add(steps: readonly Step[]): this {
    this.total += steps.length;
    for (const { imported, action } of steps) {
      this.counts[action]++;
      if (action === "conflicting") this.#firstConflict ??= imported;
    }
    return this;
  }

  rejectConflicts(): void {
    if (this.#firstConflict === undefined) return;
    const { line, key } = this.#firstConflict;
    const others = this.counts.conflicting - 1;
    throw new Error(
      `line ${line}: ${quoteKey(key)} exists with another value${others > 0 ? ` (and ${others} more)` : ""}: ` +
        "choose --overwrite or --skip-existing",
    );
  }
}

export async function importKeys(context: KvContext): Promise<number> {
  const { terminal, values, printer } = context;
  const importer = new Importer(context);
  let tally: Tally;
  try {
    tally = await importer.run();
  } catch (error) {
    const { written, inFlight, signal } = importer;
    const problem = signal.aborted ? "interrupted" : getErrorMessage(error);
    printError(terminal, `${problem}. ${describeWritten(written, inFlight)}`);
    if (signal.aborted) return exitCodes.interrupted;
    return written + inFlight > 0 ? exitCodes.outcomeUnknown : exitCodes.failed;
  }
  if (values.json === true) await printer.json(tally.counts);
  else {
    const counts = Object.entries(tally.counts).map(([action, count]) => `${count} ${action}`);
    await terminal.writeOut(`${values.dryRun === true ? "Dry run: " : ""}${counts.join(", ")}\n`);
  }
  // A dry run fails if the import would.
  tally.rejectConflicts();
  return exitCodes.done;
}

function describeWritten(written: number, inFlight: number): string {
  if (written + inFlight === 0) return "Nothing was written.";
  const more = inFlight > 0 ? `, and possibly ${inFlight} more` : "";
  return `Wrote ${formatKeyCount(written)}${more}. It is safe to repeat the import.`;
}

class Importer {
  readonly signal: AbortSignal;
  /** Number of keys that were written. */
  written = 0;
  /** Number of keys in a transaction whose outcome is unknown. */
  inFlight = 0;
  readonly #context: KvContext;
  readonly #store: Namespace<string | Uint8Array, Buffer>;
  readonly #rules: ImportRules;
  readonly #status: StatusLine;
  readonly #timeoutMs: number;

  constructor(context: KvContext) {
    const { root, namespace, values, terminal } = context;
    if (values.overwrite === true && values.skipExisting === true)
      throw new UsageError("--overwrite and --skip-existing are mutually exclusive");
    const ttl = values.ttlIfUnknown;
    const ttlIfUnknownMs =
      ttl === undefined
        ? undefined
        : parseInteger("--ttl-if-unknown (in ms)", ttl, 1, Number.MAX_SAFE_INTEGER);
    this.signal = terminal.interrupted();
    this.#context = context;
    this.#store = root.withCodec(bytes);
    this.#rules = { namespace, maxBytes: getInternals(root).calls.maxBytes, ttlIfUnknownMs };
    this.#status = new StatusLine(terminal);
    this.#timeoutMs = parseTimeout(values).timeoutMs ?? clerkDefaults.timeoutMs;
  }

  async run(): Promise<Tally> {
    // A read from a silent pipe can't be canceled, so don't wait for it.
    const interruption = once(this.signal, "abort").then(() => Promise.reject(this.signal.reason));
    try {
      return await Promise.race([this.#import(), interruption]);
    } finally {
      this.#status.clear();
    }
  }

  async #import(): Promise<Tally> {
    const { operands, terminal, values } = this.#context;
    const [file = "-"] = operands;
    const open = (): AsyncIterable<Uint8Array> =>
      file === "-" ? terminal.stdin : createReadStream(file);
    if (values.dryRun === true) return this.#check(open());
    const canReadTwice = file !== "-" && (await stat(file)).isFile();
    if (!canReadTwice) return this.#write(open(), false);
    const checked = await this.#check(open());
    checked.rejectConflicts();
    const { created, expired } = checked.counts;
    return this.#write(open(), created + expired === checked.total);
  }

  async #check(input: AsyncIterable<Uint8Array>): Promise<Tally> {
    const tally = new Tally();
    for await (const { keys, isLast } of readBatches(input, this.#rules)) {
      if (!isLast && tally.total === 0 && this.#context.values.dryRun === true) this.#warnOfSize();
      tally.add(this.#plan(keys, await this.#read(keys)));
      this.#status.show(`import: checked ${formatKeyCount(tally.total)}`);
    }
    return tally;
  }

  /** @param areNew whether all keys were absent at the check, so that they need not be read again. */
  async #write(input: AsyncIterable<Uint8Array>, areNew: boolean): Promise<Tally> {
    const tally = new Tally();
    for await (const { keys, isLast } of readBatches(input, this.#rules)) {
      if (!isLast && tally.total === 0) this.#warnOfSize();
      tally.add(await this.#writeBatch(keys, areNew));
      this.#status.show(`import: ${formatKeyCount(tally.total)}`);
    }
    return tally;
  }

  #warnOfSize(): void {
    this.#status.clear();
    const warning = "this import exceeds one transaction, so it is not atomic";
    printError(this.#context.terminal, `${warning}: other clients can see a part of it`);
  }

  async #writeBatch(keys: readonly ImportedKey[], areNew: boolean): Promise<Step[]> {
    const deadlineMs = performance.now() + this.#timeoutMs;
    if (areNew) {
      const steps = this.#plan(keys, []);
      if (await this.#commit(steps)) return steps;
    }
    do {
      const steps = this.#plan(keys, await this.#read(keys));
      new Tally().add(steps).rejectConflicts();
      if (await this.#commit(steps)) return steps;
    } while (performance.now() < deadlineMs);
    const lines = `lines ${keys[0]!.line} to ${keys.at(-1)!.line}`;
    throw new Error(`other clients kept changing the keys of ${lines} until the timeout`);
  }

  async #read(keys: readonly ImportedKey[]): Promise<(Buffer | undefined)[]> {
    const reads: Promise<(Buffer | undefined)[]>[] = [];
    for (let at = 0; at < keys.length; at += replicated.maxRequestItems) {
      const names = keys.slice(at, at + replicated.maxRequestItems).map(({ key }) => key);
      reads.push(this.#store.getMany(names, { signal: this.signal }));
    }
    return (await Promise.all(reads)).flat();
  }

  /** @param stored the values that the keys have in the store. */
  #plan(keys: readonly ImportedKey[], stored: readonly (Buffer | undefined)[]): Step[] {
    const nowMs = Date.now();
    return keys.map((imported, at) => {
      const ttlMs = this.#getTtlMs(imported, nowMs);
      const isExpired = ttlMs !== undefined && ttlMs <= 0;
      return {
        imported,
        ttlMs,
        action: isExpired ? "expired" : this.#choose(imported, stored[at]),
      };
    });
  }

  #getTtlMs({ deadlineMs }: ImportedKey, nowMs: number): number | undefined {
    if (deadlineMs === "unknown") return this.#rules.ttlIfUnknownMs;
    return deadlineMs === undefined ? undefined : deadlineMs - nowMs;
  }

  #choose({ value }: ImportedKey, stored: Buffer | undefined): Action {
    const { overwrite, skipExisting } = this.#context.values;
    if (stored === undefined) return "created";
    // Even an equal value is overwritten, because its TTL or lease may differ.
    if (overwrite === true) return "overwritten";
    if (stored.equals(value)) return "unchanged";
    return skipExisting === true ? "skipped" : "conflicting";
  }

  /** Returns false, and writes nothing, if another client has invalidated the plan. */
  async #commit(steps: readonly Step[]): Promise<boolean> {
    const transaction = this.#store.transaction();
    const mayOverwrite = this.#context.values.overwrite === true;
    let puts = 0;
    for (const { imported, action, ttlMs } of steps) {
      const { key, value } = imported;
      if (action === "unchanged") transaction.compare(key, "value", "=", value);
      if (action === "created" && !mayOverwrite) transaction.check(key, null);
      if (action !== "created" && action !== "overwritten") continue;
      transaction.put(key, value, ttlMs === undefined ? undefined : { ttlMs });
      puts++;
    }
    if (puts === 0) return true;
    this.inFlight = puts;
    try {
      const { ok } = await transaction.commit({ signal: this.signal });
      this.inFlight = 0;
      if (ok) this.written += puts;
      return ok;
    } catch (error) {
      if (error instanceof ClerkError && !error.mayHaveHappened) this.inFlight = 0;
      throw error;
    }
  }
}
