import { toLatin1, noBytes } from "../../lib/bytes.js";
import { Err, readErr } from "../../proto/err.js";
import { Outcome, type KvReply } from "../../proto/keyValue.js";
import { noEntry, none } from "../../proto/keyValueParts.js";
import { RpcStatus } from "../../rpc/status.js";
import type { AttemptDone, AttemptFailure, ServerReply } from "../calls/serverNode.js";

const maxErrBytes = 64;

/** `kvServerRpc` has no MVCC revisions, so every write reports revision 1. */
const firstRevision = 1;

const outcomes: Readonly<Record<Err, Outcome>> = {
  [Err.ok]: Outcome.ok,
  [Err.noKey]: Outcome.ok,
  [Err.wrongLeader]: Outcome.wrongLeader,
  [Err.sessionExpired]: Outcome.sessionExpired,
  [Err.valueTooLarge]: Outcome.valueTooLarge,
};

/** Wraps `done` so that it receives `kvServerRpc` replies in the `KeyValue` format. */
export function convertReplies(done: AttemptDone<KvReply>): AttemptDone<ServerReply> {
  return (reply, failure) => {
    const err = reply === null ? null : readErr(reply.Err);
    if (reply === null) done(null, failure);
    else if (err === null) done(null, unknownErr(reply.Err));
    else done(converted(reply, err), null);
  };
}

function converted({ LeaderHint, Value = noBytes }: ServerReply, err: Err): KvReply {
  const entries = err === Err.ok ? [{ ...noEntry, value: Value }] : none;
  const results = [{ entries, count: 0, more: false, results: none, succeeded: false }];
  return { outcome: outcomes[err], leader: LeaderHint, revision: firstRevision, results };
}

function unknownErr(err: Uint8Array): AttemptFailure {
  // Truncated, because it appears only in an error message.
  const text = toLatin1(err.subarray(0, maxErrBytes));
  const response = `returned Err=${JSON.stringify(text)}`;
  return { status: RpcStatus.INTERNAL, text: response, sent: true };
}
