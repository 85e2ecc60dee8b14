/** Prints the results of `mprpc-raft kv` as tables, or as one JSON object per line. */

import type { KeyValue, WatchEvent } from "../../clerk/index.js";
import { printableJson } from "../../lib/escape.js";
import { formatWords } from "../../lib/shellCommand.js";
import type { Terminal } from "../commandLine.js";
import { getColumnWidth } from "../table.js";
import { displayBytes, formatKeyCount, encodeBytes, type Notation } from "./notation.js";

/** The value is undefined in keys-only listings. */
type FoundEntry = KeyValue<Buffer | undefined>;

/** The keys that one revision has deleted. */
export interface Deletion {
  readonly revision: number;
  readonly count: number;
  readonly firstKey: Buffer;
  /** Number of keys that the revision deleted outside the prefix. Absent without a prefix, or if the user can't see them. */
  readonly outsideCount?: number;
}

/** Rows are printed in batches of this size, with column widths computed per batch. */
const rowsPerBatch = 500;

export class Printer {
  readonly #terminal: Terminal;
  readonly #notation: Notation;
  /** Widths of all columns except the last, which holds the values. Updated by `#table`. */
  readonly #widths: number[] = [];

  constructor(terminal: Terminal, notation: Notation) {
    this.#terminal = terminal;
    this.#notation = notation;
  }

  /** Prints only the value, so that it can be piped to another command unchanged. */
  async value(value: Buffer): Promise<void> {
    const { hex, escaped } = this.#notation;
    if (hex === true || escaped === true)
      await this.#terminal.writeOut(`${encodeBytes(value, this.#notation)}\n`);
    else {
      await this.#terminal.writeOut(value);
      if (this.#terminal.stdoutIsTty) await this.#terminal.writeOut("\n");
    }
  }

  /** Prints `NAME=value` lines in shell assignment syntax. */
  async variables(variables: Readonly<Record<string, string>>): Promise<void> {
    const lines = Object.entries(variables).map(
      ([name, value]) => `${name}=${formatWords([value])}\n`,
    );
    await this.#terminal.writeOut(lines.join(""));
  }

  async entries(entries: AsyncIterable<FoundEntry> | Iterable<FoundEntry>): Promise<void> {
    let rows: string[][] = [["revision", "ttl", "key", "value"]];
    for await (const entry of entries) {
      const ttl = entry.ttlMs === undefined ? "" : `${Math.ceil(entry.ttlMs / 1_000)} s`;
      rows.push(this.#toRow(entry, ttl));
      if (rows.length < rowsPerBatch) continue;
      await this.#table(rows);
      rows = [];
    }
    await this.#table(rows);
  }

  async event(event: WatchEvent<Buffer>): Promise<void> {
    // "event " is padded to the longest event type, "delete".
    const heading = ["revision", "event ", "key", "value"];
    const rows = this.#widths.length === 0 ? [heading] : [];
    const { type, revision } = event;
    if (type === "put") rows.push(this.#toRow(event, type));
    else if (type === "delete")
      rows.push([String(revision), type, displayBytes(event.keyBytes, this.#notation)]);
    else {
      rows.push([String(revision), type]);
      for (const entry of event.entries) rows.push(this.#toRow(entry, "put"));
    }
    await this.#table(rows);
  }

  async deletion({ revision, count, firstKey, outsideCount }: Deletion): Promise<void> {
    const rows = this.#widths.length === 0 ? [["revision", "deleted", "first key"]] : [];
    const note = outsideCount ? `(and ${formatKeyCount(outsideCount)} outside the prefix)` : "";
    rows.push([String(revision), String(count), displayBytes(firstKey, this.#notation), note]);
    await this.#table(rows);
  }

  json(value: object): Promise<void> {
    return this.#terminal.writeOut(`${printableJson(value)}\n`);
  }

  entryToJson({ keyBytes, value, lease, ...entry }: FoundEntry): object {
    return {
      ...entry,
      key: encodeBytes(keyBytes, this.#notation),
      value: value === undefined ? undefined : encodeBytes(value, this.#notation, keyBytes),
      lease: lease?.toString("hex"),
    };
  }

  eventToJson(event: WatchEvent<Buffer>): object {
    const { type, revision } = event;
    if (type === "delete")
      return { type, key: encodeBytes(event.keyBytes, this.#notation), revision };
    if (type === "reset")
      return { type, revision, entries: event.entries.map((entry) => this.entryToJson(entry)) };
    const { previous: _previous, ...entry } = event;
    return this.entryToJson(entry);
  }

  deletionToJson(deletion: Deletion): object {
    return { ...deletion, firstKey: encodeBytes(deletion.firstKey, this.#notation) };
  }

  /** @param label the second column: the TTL of an entry, or the type of an event. */
  #toRow({ revision, keyBytes, value }: FoundEntry, label: string): string[] {
    const row = [String(revision), label, displayBytes(keyBytes, this.#notation)];
    return value === undefined ? row : [...row, displayBytes(value, this.#notation)];
  }

  async #table(rows: readonly (readonly string[])[]): Promise<void> {
    for (const column of [0, 1, 2])
      this.#widths[column] = getColumnWidth(rows, column, this.#widths[column] ?? 0);
    const lines = rows.map((row) => {
      const cells = row.map((cell, column) => cell.padEnd(this.#widths[column] ?? 0));
      return `${cells.join("  ").trimEnd()}\n`;
    });
    await this.#terminal.writeOut(lines.join(""));
  }
}
