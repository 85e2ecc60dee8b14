/**
 * The head of a log command:
 *
 *     u8 kind | u48 log time in ms | u48 wall time in ms | u48 proposer | u48 sequence number
 *
 * The last two identify the proposal to the node that is waiting for it (see `Proposals`), and are otherwise 0. Numbers
 * are little-endian. Kind 4 is a Check, whose body is a StateCheck in proto/maintenance.proto. The other kinds below 32
 * belong to the state machine. A command that starts with any other byte has no head: C++ nodes log such commands.
 */

import { getU32, joinHalves, putU32 } from "../lib/bytes.js";
import { BytePool } from "../lib/freshBytes.js";
import { mprpc } from "../proto/index.js";

export const checkKind = 4;
export const headBytes = 25;
const maxKind = 31;
const wallTimeAt = 7;
const proposerAt = 13;
const sequenceAt = 19;
const two32 = 2 ** 32;

/** Thrown for a command written by a newer version or another application. The node must stop, because skipping it would cause divergence. */
export class UnknownCommandError extends Error {
  override readonly name = "UnknownCommandError";
  readonly code = "ERR_UNKNOWN_COMMAND";

  constructor(index: number, cause?: unknown) {
    const advice = "written by a newer version (upgrade this node) or by another application";
    super(`cannot decode log entry ${index}: ${advice}`, { cause });
  }
}

/** Commands have their own pool because their lifetimes are similar: they leave the in-memory log in order. */
export const commandPool = new BytePool();

/** Allocates a command and fills in its head. */
export function withHead(kind: number, logTimeMs: number, bodyBytes: number): Uint8Array {
  const command = commandPool.allocate(headBytes + bodyBytes);
  command[0] = kind;
  setLogTime(command, logTimeMs);
  setWallTime(command, 0);
  setProposalId(command, 0, 0);
  return command;
}

export function hasHead(command: Uint8Array): boolean {
  return command.length >= headBytes && command[0]! <= maxKind;
}

/** False for a Check, and for the empty command that each new leader appends. */
export function isForStateMachine(command: Uint8Array): boolean {
  return command.length > 0 && command[0] !== checkKind;
}

export function getLogTime(command: Uint8Array): number {
  return getU48(command, 1);
}

export function setLogTime(command: Uint8Array, logTimeMs: number): void {
  putU48(command, 1, logTimeMs);
}

/** The leader's Unix time when it appended a proposal, or else 0. Unlike the log time, it may jump in both directions. */
export function getWallTime(command: Uint8Array): number {
  return getU48(command, wallTimeAt);
}

export function setWallTime(command: Uint8Array, wallTimeMs: number): void {
  putU48(command, wallTimeAt, Math.max(0, wallTimeMs));
}

export function setProposalId(command: Uint8Array, proposer: number, sequence: number): void {
  putU48(command, proposerAt, proposer);
  putU48(command, sequenceAt, sequence);
}

export function getProposer(command: Uint8Array): number {
  return getU48(command, proposerAt);
}

export function getSequence(command: Uint8Array): number {
  return getU48(command, sequenceAt);
}

export type StateCheck = mprpc.maintenance.v1.StateCheck.$Properties;

export function encodeCheck(check: StateCheck): Uint8Array {
  const body = mprpc.maintenance.v1.StateCheck.encode(check).finish();
  const command = withHead(checkKind, 0, body.length);
  command.set(body, headBytes);
  return command;
}

/** Decodes a Check command without copying its byte fields. */
export function decodeCheck(command: Uint8Array): mprpc.maintenance.v1.StateCheck {
  return mprpc.maintenance.v1.StateCheck.decode(command.subarray(headBytes));
}

export function putU48(bytes: Uint8Array, at: number, value: number): void {
  const high = Math.floor(value / two32);
  putU32(bytes, at, value % two32);
  bytes[at + 4] = high;
  bytes[at + 5] = high >>> 8;
}

export function getU48(bytes: Uint8Array, at: number): number {
  return joinHalves(bytes[at + 4]! | (bytes[at + 5]! << 8), getU32(bytes, at));
}
