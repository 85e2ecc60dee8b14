/**
 * The format of a custom state machine, whose state and commands only its application can interpret. Its state is:
 *
 *     "APPSTATE" | u32 format | u32 name length | u48 applied commands | u48 failed commands | name | opaque bytes
 */
import { getU32 } from "../../lib/bytes.js";
import { escapeBytes } from "../../lib/escape.js";
import { getLogTime, getU48, hasHead, headBytes } from "../replica/entries.js";
import { SnapshotFormatError } from "../replica/snapshotFormatError.js";
import { valueField } from "./formatEntry.js";
import type { StateFormat, StateSink } from "./stateFormat.js";

const magic = Buffer.from("APPSTATE", "latin1");
const fixedBytes = 28;
const maxNameBytes = 65_535;
const commandKind = 16;

interface Header {
  readonly name: string;
  readonly applied: number;
  /** The number of commands whose `apply` threw. */
  readonly failed: number;
  readonly bytes: number;
}

export function createOpaqueFormat(application: string | undefined): StateFormat {
  return {
    application,
    copy(write) {
      const sink = splitState(() => {});
      return {
        push(chunk) {
          sink.push(chunk);
          write(chunk);
        },
        finish() {
          const { name, applied } = sink.finish();
          return `state machine ${JSON.stringify(name)} after ${applied} commands`;
        },
      };
    },
    dump: (print, lengthsOnly) =>
      splitState(
        (bytes) => print(valueField(bytes, lengthsOnly)),
        ({ name, applied, failed }) =>
          print(`name=${escapeBytes(Buffer.from(name))} applied=${applied} failed=${failed}`),
      ),
    formatCommand: (command, lengthsOnly) =>
      isOpaqueCommand(command)
        ? `kind=command time=${getLogTime(command)} ${valueField(command.subarray(headBytes), lengthsOnly)}`
        : null,
  };
}

/** Returns the format of the state that starts with `chunk`: that of a custom state machine, or else `builtIn`. */
export function selectFormat(chunk: Uint8Array, builtIn: StateFormat): StateFormat {
  if (!hasMagic(chunk)) return builtIn;
  const header = decodeHeader(chunk);
  return createOpaqueFormat(header === null ? undefined : `custom:${header.name}`);
}

export function isOpaqueCommand(command: Uint8Array): boolean {
  return hasHead(command) && command[0] === commandKind;
}

function hasMagic(bytes: Uint8Array): boolean {
  return magic.equals(bytes.subarray(0, magic.length));
}

/** Returns null if `bytes` end within the header. @throws SnapshotFormatError. */
function decodeHeader(bytes: Uint8Array): Header | null {
  if (bytes.length < fixedBytes) return null;
  if (!hasMagic(bytes)) throw new SnapshotFormatError("not the snapshot of a custom state machine");
  const [format, nameBytes] = [getU32(bytes, 8), getU32(bytes, 12)];
  if (format !== 1)
    throw new SnapshotFormatError(`unsupported state format ${format}: use a newer version`);
  if (nameBytes > maxNameBytes) throw new SnapshotFormatError("invalid application name length");
  const end = fixedBytes + nameBytes;
  if (bytes.length < end) return null;
  const name = Buffer.from(bytes.subarray(fixedBytes, end)).toString();
  return { name, applied: getU48(bytes, 16), failed: getU48(bytes, 22), bytes: end };
}

/** Separates the header from the application's bytes. */
function splitState(
  onBytes: (bytes: Uint8Array) => void,
  onHeader: (header: Header) => void = () => {},
): StateSink<Header> {
  let start = Buffer.alloc(0);
  let header: Header | null = null;
  return {
    push(chunk) {
      if (header !== null) return onBytes(chunk);
      start = Buffer.concat([start, chunk]);
      header = decodeHeader(start);
      if (header === null) return;
      onHeader(header);
      if (start.length > header.bytes) onBytes(start.subarray(header.bytes));
    },
    finish() {
      if (header === null) throw new SnapshotFormatError("snapshot is truncated");
      return header;
    },
  };
}
