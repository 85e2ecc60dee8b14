/** `mprpc-raft kv import`: writes the keys of an export, in as few transactions as possible. */

import { once } from "node:events";
import { createReadStream } from "node:fs";
import { stat } from "node:fs/promises";
import { getInternals } from "../../clerk/clerk.js";
import { bytes, ClerkError, type Namespace } from "../../clerk/index.js";
import { clerkDefaults } from "../../clerk/options.js";
import { getErrorMessage } from "../../lib/errors.js";
import { quoteKey } from "../../lib/escape.js";
import type { KvEntry } from "../../proto/keyValue.js";
import { replicated } from "../../proto/limits.js";
import { exitCodes, parseInteger, printError, UsageError } from "../commandLine.js";
import { parseTimeout } from "../openClerk.js";
import {
  getMaxPartBytes,
  readBatches,
  type ImportedKey,
  type ImportRules,
} from "./importBatches.js";
import type { KvContext } from "./kvContext.js";
import { formatKeyCount } from "./notation.js";
import { readLatest } from "./readLatest.js";
import { StatusLine } from "./statusLine.js";

/** What an import does with a key. */
type Action = "created" | "overwritten" | "unchanged" | "skipped" | "conflicting" | "expired";

interface Step {
  readonly imported: ImportedKey;
  readonly action: Action;
  readonly ttlMs: number | undefined;
  readonly stored: KvEntry | undefined;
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
  #firstConflict: Step | undefined;

  add(steps: readonly Step[]): this {
    this.total += steps.length;
    for (const step of steps) {
      this.counts[step.action]++;
      if (step.action === "conflicting") this.#firstConflict ??= step;
    }
    return this;
  }

  rejectConflicts(): void {
    if (this.#firstConflict === undefined) return;
    const { line, key } = this.#firstConflict.imported;
    const others = this.counts.conflicting - 1;
    throw new Error(
      `line ${line}: ${quoteKey(key)} exists with ${describeConflict(this.#firstConflict)}${others > 0 ? ` (and ${others} more)` : ""}: ` +
        "choose --overwrite or --skip-existing",
    );
  }
}

function describeConflict({ imported, stored, ttlMs }: Step): string {
  if (!imported.value.equals(stored!.value)) return "another value";
  return ttlMs === undefined
    ? "the same value, but expires, unlike in the input"
    : "the same value, but never expires, unlike in the input";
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
    printError(terminal, `${problem}. ${describeWritten(importer)}`);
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

function describeWritten({ written, inFlight, partialKey }: Importer): string {
  if (written + inFlight === 0) return "Nothing was written.";
  const more = inFlight > 0 ? `, and possibly ${inFlight} more` : "";
  const advice =
    partialKey === undefined
      ? "It is safe to repeat the import."
      : `${quoteKey(partialKey)} may have only a part of its value: delete it before you repeat the import.`;
  return `Wrote ${formatKeyCount(written)}${more}. ${advice}`;
}

class Importer {
  readonly signal: AbortSignal;
  /** Number of keys that were written. */
  written = 0;
  /** Number of keys in a transaction whose outcome is unknown. */
  inFlight = 0;
  /** The key whose value is being written in several requests. */
  partialKey: Buffer | undefined;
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
    const { maxBytes } = getInternals(root).calls;
    this.#rules = { namespace, maxBytes, ttlIfUnknownMs, splitsLarge: values.splitLarge === true };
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

  async #read(keys: readonly ImportedKey[]): Promise<(KvEntry | undefined)[]> {
    const reads: Promise<(KvEntry | undefined)[]>[] = [];
    for (let at = 0; at < keys.length; at += replicated.maxRequestItems) {
      const names = keys.slice(at, at + replicated.maxRequestItems).map(({ key }) => key);
      reads.push(readLatest(this.#context.root, names, { signal: this.signal }));
    }
    return (await Promise.all(reads)).flat();
  }

  /** @param stored the entries that the keys have in the store. */
  #plan(keys: readonly ImportedKey[], stored: readonly (KvEntry | undefined)[]): Step[] {
    const nowMs = Date.now();
    return keys.map((imported, at) => {
      const ttlMs = this.#getTtlMs(imported, nowMs);
      const isExpired = ttlMs !== undefined && ttlMs <= 0;
      return {
        imported,
        ttlMs,
        stored: stored[at],
        action: isExpired ? "expired" : this.#choose(imported, stored[at]),
      };
    });
  }

  #getTtlMs({ deadlineMs }: ImportedKey, nowMs: number): number | undefined {
    if (deadlineMs === "unknown") return this.#rules.ttlIfUnknownMs;
    return deadlineMs === undefined ? undefined : deadlineMs - nowMs;
  }

  #choose({ value, deadlineMs }: ImportedKey, stored: KvEntry | undefined): Action {
    const { overwrite, skipExisting } = this.#context.values;
    if (stored === undefined) return "created";
    // Even an equal value is overwritten, because its TTL or lease may differ.
    if (overwrite === true) return "overwritten";
    // Two deadlines are not compared, because each is computed from another reading of a clock.
    const expires = stored.ttlMs > 0 || stored.lease.length > 0;
    if (value.equals(stored.value) && expires === (deadlineMs !== undefined)) return "unchanged";
    return skipExisting === true ? "skipped" : "conflicting";
  }

  /** Returns false, and writes nothing, if another client has invalidated the plan. */
  async #commit(steps: readonly Step[]): Promise<boolean> {
    const transaction = this.#store.transaction();
    const mayOverwrite = this.#context.values.overwrite === true;
    let puts = 0;
    let split: ImportedKey | undefined;
    for (const { imported, action, ttlMs } of steps) {
      const { key, value } = imported;
      if (action === "unchanged") transaction.compare(key, "value", "=", value);
      if (action === "created" && !mayOverwrite) transaction.check(key, null);
      if (action !== "created" && action !== "overwritten") continue;
      const part = value.subarray(0, getMaxPartBytes(key, this.#rules));
      if (part.length < value.length) split = imported;
      transaction.put(key, part, ttlMs === undefined ? undefined : { ttlMs });
      puts++;
    }
    if (puts === 0) return true;
    this.inFlight = puts;
    this.partialKey = split?.key;
    const { ok, revision } = await transaction
      .commit({ signal: this.signal })
      .catch((error: unknown) => {
        if (error instanceof ClerkError && !error.mayHaveHappened)
          [this.inFlight, this.partialKey] = [0, undefined];
        throw error;
      });
    this.inFlight = 0;
    if (ok) this.written += puts;
    if (ok && split !== undefined) await this.#appendRest(split, revision);
    this.partialKey = undefined;
    return ok;
  }

  /** @param firstRevision the revision that wrote the first part of the value. */
  async #appendRest({ key, value, line }: ImportedKey, firstRevision: number): Promise<void> {
    const partBytes = getMaxPartBytes(key, this.#rules);
    let revision = firstRevision;
    for (let at = partBytes; at < value.length; at += partBytes) {
      const result = await this.#store
        .transaction()
        .check(key, revision)
        .append(key, value.subarray(at, at + partBytes))
        .commit({ signal: this.signal });
      if (!result.ok)
        throw new Error(`line ${line}: the key changed or expired between two appends`);
      revision = result.revision;
    }
  }
}
