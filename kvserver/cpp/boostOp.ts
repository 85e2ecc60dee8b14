/**
 * `Op` as C++ nodes write it: a text archive of Operation, Key, Value, ClientId and RequestId.
 *
 * Our leaders add ` session <first unfinished> <log time>` after the archive, which C++ nodes ignore.
 * An op without a log time therefore comes from a C++ leader.
 */
import { latin1Of } from "../../lib/bytes.js";
import type { OpName } from "../../proto/operations.js";
import { OpCodecError, type Op } from "../op/op.js";
import { archiveFirstByte, ArchiveError, ArchiveReader, ArchiveWriter } from "./boostArchive.js";

/** The request that carries a command to a C++ node must stay below 60,000 bytes. */
export const maxCommandBytes = 59_500;

/**
 * An op has the same form in the archive versions 0 to 18, and a reader takes versions up to its own.
 * So the lowest version is understood by the most builds of the C++ project.
 */
const opArchiveVersion = 0;

const maxInt32 = 2 ** 31 - 1;
const operations = (["Put", "Append", "Get", "OpenSession", "CloseSession"] as const).map(
  (operation): [OpName, Uint8Array] => [operation, new TextEncoder().encode(operation)],
);

/** Whether C++ nodes can apply this command. They crash on any other. */
export function isBoostOp(command: Uint8Array): boolean {
  return command[0] === archiveFirstByte;
}

/**
 * @throws OpCodecError for a RequestId that is not an int32, another number that is not a safe integer,
 *   and a command that is too long for C++ nodes.
 */
export function encodeBoostOp(op: Op, version = opArchiveVersion): Uint8Array {
  const name = operations.find(([operation]) => operation === op.operation)?.[1];
  if (name === undefined) throw new OpCodecError(`${op.operation} can't be encoded`);
  if (!Number.isInteger(op.requestId) || op.requestId > maxInt32 || op.requestId < -maxInt32 - 1) {
    throw new OpCodecError(`RequestId ${op.requestId} is not an int32, which C++ nodes need`);
  }
  const archive = startOpArchive(name, op, version);
  if (op.firstUnfinished !== 0 || op.logTimeMs !== 0) archive.trailer(sessionPart(op));
  const command = archive.finish();
  if (command.length <= maxCommandBytes) return command;
  const size = `the command has ${command.length} bytes`;
  throw new OpCodecError(`${size}, and C++ nodes take at most ${maxCommandBytes}`);
}

/** Writes the part that C++ nodes read. Tests give it any name of an operation. */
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

/** @throws OpCodecError when `command` is not an archive of an op. */
export function decodeBoostOp(command: Uint8Array): Op {
  try {
    return readOp(new ArchiveReader(command));
  } catch (error) {
    if (!(error instanceof ArchiveError)) throw error;
    throw new OpCodecError(`the command is not an archive of an operation: ${error.message}`, {
      cause: error,
    });
  }
}

function readOp(archive: ArchiveReader): Op {
  archive.beginObject("Op");
  const name = archive.string();
  const key = archive.string();
  const value = archive.string();
  const clientId = archive.string();
  const requestId = archive.int32();
  const [firstUnfinished, logTimeMs] = readSessionPart(archive.rest());
  const operation = operationNamed(name);
  return { operation, key, value, clientId, requestId, firstUnfinished, logTimeMs };
}

function operationNamed(name: Uint8Array): OpName {
  return operations.find(([, bytes]) => Buffer.compare(bytes, name) === 0)?.[0] ?? "Unknown";
}

const maxSessionPartChars = 64;

function sessionPart({ firstUnfinished, logTimeMs }: Op): string {
  if (!Number.isSafeInteger(firstUnfinished) || !Number.isSafeInteger(logTimeMs)) {
    throw new OpCodecError("a number of the operation is not a safe integer");
  }
  return ` session ${firstUnfinished} ${logTimeMs}`;
}

/** Ignores bytes of any other form, as C++ nodes do. */
function readSessionPart(rest: Uint8Array): [firstUnfinished: number, logTimeMs: number] {
  if (rest.length === 0 || rest.length > maxSessionPartChars) return [0, 0];
  const text = latin1Of(rest);
  const [, first, time] = /^ session ([0-9]{1,16}) ([0-9]{1,16})$/.exec(text) ?? [];
  const numbers = [Number(first), Number(time)] as const;
  return numbers.every((number) => Number.isSafeInteger(number)) ? [...numbers] : [0, 0];
}
