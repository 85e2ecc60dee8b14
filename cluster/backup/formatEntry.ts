/** Formats log entries for `mprpc-raft data dump`, one per line. */

import { toHex } from "../../lib/bytes.js";
import { escapeBytes } from "../../lib/escape.js";
import {
  EntryType,
  parseClusterVersion,
  decodeMembers,
  withoutSecrets,
  type LogEntry,
} from "../../raft/core/index.js";
import { checkKind, decodeCheck, getLogTime } from "../commandHead.js";
import type { StateFormat } from "../stateFormat.js";

/** @param lengthsOnly print each value's length instead of its content. */
export function formatEntry(entry: LogEntry, format: StateFormat, lengthsOnly: boolean): string {
  const content =
    formatContent(entry, format, lengthsOnly) ??
    `kind=unreadable ${valueField(entry.command, lengthsOnly)}`;
  return `index=${entry.index} term=${entry.term} ${content}`;
}

/** Returns null if this version can't decode the entry. */
export function formatContent(
  entry: LogEntry,
  format: StateFormat,
  lengthsOnly: boolean,
): string | null {
  const { command } = entry;
  try {
    const raised = parseClusterVersion(entry);
    if (raised !== undefined)
      return `kind=version version=${raised.version} id=${toHex(raised.id)}`;
    if (entry.type === EntryType.members)
      return `kind=members ${JSON.stringify(withoutSecrets(decodeMembers(command)))}`;
    if (command.length === 0) return "kind=noop";
    if (command[0] === checkKind) return formatCheck(command);
    return format.formatCommand(command, lengthsOnly);
  } catch {
    return null;
  }
}

export function valueField(value: Uint8Array, lengthOnly: boolean): string {
  return lengthOnly ? `valueBytes=${value.length}` : `value=${escapeBytes(value)}`;
}

function formatCheck(command: Uint8Array): string {
  const { from, compared_index, hashes } = decodeCheck(command);
  const found = hashes.map(({ node, hash }) => `node${node}=${hash.toString(16)}`);
  const head = `time=${getLogTime(command)} from=${escapeBytes(from)} compared=${compared_index}`;
  return ["kind=check", head, ...found].join(" ");
}
