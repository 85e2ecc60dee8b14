import { escapeBytes } from "../../lib/escape.js";
import { customPrefix } from "../../proto/nodeStatus.js";
import { getLogTime, headBytes } from "../commandHead.js";
import {
  decodeOpaqueHeader,
  isOpaqueCommand,
  isOpaqueState,
  type OpaqueHeader,
} from "../opaqueState.js";
import { SnapshotFormatError } from "../rawStateMachine.js";
import type { StateFormat, StateSink } from "../stateFormat.js";
import { valueField } from "./formatEntry.js";

/** The format of a custom state machine: see opaqueState.ts. */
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
        ({ name, applied }) => print(`name=${escapeBytes(Buffer.from(name))} applied=${applied}`),
      ),
    formatCommand: (command, lengthsOnly) =>
      isOpaqueCommand(command)
        ? `kind=command time=${getLogTime(command)} ${valueField(command.subarray(headBytes), lengthsOnly)}`
        : null,
  };
}

/** Returns the format of the state that starts with `chunk`: that of a custom state machine, or else `builtIn`. */
export function selectFormat(chunk: Uint8Array, builtIn: StateFormat): StateFormat {
  if (!isOpaqueState(chunk)) return builtIn;
  const header = decodeOpaqueHeader(chunk);
  return createOpaqueFormat(header === null ? undefined : customPrefix + header.name);
}

/** Separates the header from the application's bytes. */
function splitState(
  onBytes: (bytes: Uint8Array) => void,
  onHeader: (header: OpaqueHeader) => void = () => {},
): StateSink<OpaqueHeader> {
  let start = Buffer.alloc(0);
  let header: ReturnType<typeof decodeOpaqueHeader> = null;
  return {
    push(chunk) {
      if (header !== null) return onBytes(chunk);
      start = Buffer.concat([start, chunk]);
      header = decodeOpaqueHeader(start);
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
