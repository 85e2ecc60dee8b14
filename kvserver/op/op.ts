import type { OpName } from "../../proto/operations.js";

/** A decoded log command of the `kvServerRpc` service. */
export interface Op {
  readonly operation: OpName;
  readonly key: Uint8Array;
  readonly value: Uint8Array;
  readonly clientId: Uint8Array;
  /** The owner of the session; see `Sessions`. Not encoded for C++ nodes, whose clusters have no users. */
  readonly owner: Uint8Array;
  /** A safe integer. */
  readonly requestId: number;
  /** 0 if the client has no session (see `PutAppendArgs`). */
  readonly firstUnfinished: number;
  /** Log time in ms (see `LogClock`), or 0 if the entry has no timestamp. */
  readonly logTimeMs: number;
}

/** A command could not be decoded as an `Op`, or an `Op` could not be encoded. */
export class OpCodecError extends Error {
  override readonly name = "OpCodecError";
  readonly code = "ERR_OP_CODEC";
}
