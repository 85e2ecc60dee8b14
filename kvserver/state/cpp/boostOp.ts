/**
 * The C++ encoding of `Op`: a Boost text archive of Operation, Key, Value, ClientId and RequestId.
 *
 * TypeScript leaders append ` session <first unfinished> <log time>`, which C++ nodes ignore. An op without a log time
 * was therefore written by a C++ leader.
 */

import { toLatin1 } from "../../../lib/bytes.js";
import type { OpName } from "../../../proto/operations.js";
import { archiveFirstByte, ArchiveError, ArchiveReader, ArchiveWriter } from "./boostArchive.js";

/** A log command in C++-compatible mode. */
export interface Op {
  readonly operation: OpName;
  readonly key: Uint8Array;
  readonly value: Uint8Array;
  readonly clientId: Uint8Array;
  readonly requestId: number;
  /** 0 if the client has opened no session (see `WriteRequest`). */
  readonly firstUnfinished: number;
  /** Log time in ms (see `LogClock`), or 0 if the entry has no timestamp. */
  readonly logTimeMs: number;
}

/** Keeps an AppendEntries request to a C++ node below 60,000 bytes. */
export const maxCommandBytes = 59_500;

/**
 * Ops are encoded identically in archive versions 0 to 18, and Boost reads any version up to its own, so version 0 is
 * the most widely compatible.
 */
const opArchiveVersion = 0;

const maxInt32 = 2 ** 31 - 1;
const operations = (["Put", "Append", "Get", "OpenSession", "CloseSession"] as const).map(
  (operation): [OpName, Uint8Array] => [operation, new TextEncoder().encode(operation)],
);

/** Returns true if the command is Boost-encoded. C++ nodes crash on any other encoding. */
export function isBoostOp(command: Uint8Array): boolean {
  return command[0] === archiveFirstByte;
}

/**
 * @throws ArchiveError if RequestId is not an int32, another numeric field is not a safe integer, or the command is too
 *   large for C++ nodes.
 */
export function encodeBoostOp(
  op: Op,
  { maxBytes = maxCommandBytes, version = opArchiveVersion } = {},
): Uint8Array {
  const name = operations.find(([operation]) => operation === op.operation)?.[1];
  if (name === undefined) throw new ArchiveError(`cannot encode operation ${op.operation}`);
  if (!Number.isInteger(op.requestId) || op.requestId > maxInt32 || op.requestId < -maxInt32 - 1) {
    throw new ArchiveError(`RequestId ${op.requestId} is not an int32, which C++ nodes require`);
  }
  const archive = startOpArchive(name, op, version);
  if (op.firstUnfinished !== 0 || op.logTimeMs !== 0) archive.trailer(sessionPart(op));
  const command = archive.finish();
  if (command.length <= maxBytes) return command;
  const size = `command too large: ${command.length} bytes`;
  throw new ArchiveError(`${size}, but C++ nodes accept at most ${maxBytes}`);
}

/** Writes the fields that C++ nodes read. `operation` is raw bytes so that tests can pass invalid names. */
export function startOpArchive(
  operation: Uint8Array,
  op: Pick<Op, "key" | "value" | "clientId" | "requestId">,
  version: number,
): ArchiveWriter {
  return new ArchiveWriter(version)
    .classInfo()
    .string(operation)
    .string(op.key)
    .string(op.value)
    .string(op.clientId)
    .integer(op.requestId);
}

/** @throws ArchiveError if `command` is not a Boost-encoded op. */
export function decodeBoostOp(command: Uint8Array): Op {
  const archive = new ArchiveReader(command);
  archive.beginObject("Op");
  const name = archive.string();
  const key = archive.string();
  const value = archive.string();
  const clientId = archive.string();
  const requestId = archive.int32();
  const [firstUnfinished, logTimeMs] = readSessionPart(archive.rest());
  const operation =
    operations.find(([, bytes]) => Buffer.compare(bytes, name) === 0)?.[0] ?? "Unknown";
  return { operation, key, value, clientId, requestId, firstUnfinished, logTimeMs };
}

const maxSessionPartChars = 64;

function sessionPart({ firstUnfinished, logTimeMs }: Op): string {
  if (!Number.isSafeInteger(firstUnfinished) || !Number.isSafeInteger(logTimeMs)) {
    throw new ArchiveError("numeric operation field is not a safe integer");
  }
  return ` session ${firstUnfinished} ${logTimeMs}`;
}

/** Parses the session trailer. Any other trailing data is ignored, as on C++ nodes. */
function readSessionPart(rest: Uint8Array): [firstUnfinished: number, logTimeMs: number] {
  if (rest.length === 0 || rest.length > maxSessionPartChars) return [0, 0];
  const text = toLatin1(rest);
  const [, first, time] = /^ session ([0-9]{1,16}) ([0-9]{1,16})$/.exec(text) ?? [];
  const numbers = [Number(first), Number(time)] as const;
  return numbers.every((number) => Number.isSafeInteger(number)) ? [...numbers] : [0, 0];
}
