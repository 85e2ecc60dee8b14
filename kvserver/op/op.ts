import type { OpName } from "../../proto/operations.js";

/** The command of a log entry, decoded. */
export interface Op {
  readonly operation: OpName;
  readonly key: Uint8Array;
  readonly value: Uint8Array;
  readonly clientId: Uint8Array;
  /** A safe integer. */
  readonly requestId: number;
  /** 0 when the client has opened no session: see `PutAppendArgs`. */
  readonly firstUnfinished: number;
  /** The log's own clock, in ms (see `LogClock`); 0 when the entry has no time. */
  readonly logTimeMs: number;
}

/** The command is no `Op`, or the encoding has no form for the `Op`. */
export class OpCodecError extends Error {
  override readonly name = "OpCodecError";
  readonly code = "ERR_OP_CODEC";
}
