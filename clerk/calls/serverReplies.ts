import { toLatin1, noBytes } from "../../lib/bytes.js";
import { Err, readErr } from "../../proto/err.js";
import { Outcome, type KvReply } from "../../proto/keyValue.js";
import { RpcStatus } from "../../rpc/api/status.js";
import type { AttemptDone, AttemptFailure, ServerReply } from "./serverNode.js";

const maxErrBytes = 64;

/** `kvServerRpc` has no MVCC revisions, so every write reports revision 1. */
const firstRevision = 1;
const results: KvReply["results"] = [];

const outcomes: Readonly<Record<Err, Outcome>> = {
  [Err.ok]: Outcome.ok,
  [Err.noKey]: Outcome.ok,
  [Err.wrongLeader]: Outcome.wrongLeader,
  [Err.sessionExpired]: Outcome.sessionExpired,
  [Err.valueTooLarge]: Outcome.valueTooLarge,
};

/** A `kvServerRpc` reply converted to the `KeyValue` reply format. */
export interface PlainReply extends KvReply {
  /** The value returned by a Get. May be a zero-copy view of the receive buffer. */
  readonly value: Uint8Array | undefined;
}

/** Wraps `done` so that it receives `kvServerRpc` replies in the `KeyValue` format. */
export function convertReplies(done: AttemptDone<PlainReply>): AttemptDone<ServerReply> {
  return (reply, failure) => {
    const err = reply === null ? null : readErr(reply.Err);
    if (reply === null) done(null, failure);
    else if (err === null) done(null, unknownErr(reply.Err));
    else done(converted(reply, err), null);
  };
}

function converted({ LeaderHint, Value = noBytes }: ServerReply, err: Err): PlainReply {
  const value = err === Err.ok ? Value : undefined;
  return { outcome: outcomes[err], leader: LeaderHint, revision: firstRevision, results, value };
}

function unknownErr(err: Uint8Array): AttemptFailure {
  // Truncated, because it appears only in an error message.
  const text = toLatin1(err.subarray(0, maxErrBytes));
  const response = `returned Err=${JSON.stringify(text)}`;
  return { status: RpcStatus.INTERNAL, text: response, sent: true };
}
