import { noBytes, toLatin1 } from "../../lib/bytes.js";
import { OperationKind, type KvReply, Outcome } from "../../proto/keyValue.js";
import { writes } from "../../proto/operations.js";
import type { Call } from "../calls/call.js";
import { GetCall, OpenSessionCall, WriteCall } from "../calls/callKinds.js";
import type {
  Attempt,
  AttemptDone,
  ServerNode,
  AttemptFailure,
  ServerReply,
} from "../calls/serverNode.js";
import { V1Reads } from "./v1.js";
import { Err, readErr } from "../../proto/err.js";
import { noEntry, none } from "../../proto/keyValueParts.js";
import { RpcStatus } from "../../rpc/status.js";

/**
 * Sends calls through `kvServerRpc`, to nodes that are or may be C++ nodes. These, and nodes in C++-compatible mode,
 * support only plain calls: a single put, append or get.
 */
export class PlainCalls {
  readonly #v1Reads = new V1Reads();

  /** Returns whether `call` works at `node` only if it is a plain call. */
  static areNeeded(node: ServerNode, call: Call): boolean {
    if (call instanceof OpenSessionCall) return false;
    if (node.protocolVersion !== 2 || node.rejectsSessions) return true;
    return call.session?.isV1 === true;
  }

  static isPlain(call: Call): boolean {
    return call instanceof GetCall || (call instanceof WriteCall && isPlainWrite(call));
  }

  /** `call` must be a plain call. */
  send(node: ServerNode, call: Call, timeoutMs: number): Attempt {
    if (call instanceof WriteCall) return putAppend(node, call, timeoutMs);
    return this.get(node, (call as GetCall).key, timeoutMs, call.done!);
  }

  get(node: ServerNode, key: Uint8Array, timeoutMs: number, done: AttemptDone<KvReply>): Attempt {
    return node.get(this.#v1Reads.next(key), timeoutMs, convertReplies(done));
  }
}

function isPlainWrite({ compares, operations, otherwise }: WriteCall): boolean {
  const [operation] = operations;
  if (operation === undefined || operations.length + compares.length + otherwise.length > 1)
    return false;
  const { key: _key, value: _value, kind, ...more } = operation;
  if (kind !== OperationKind.put && kind !== OperationKind.append) return false;
  return !Object.values(more).some(isSet);
}

/** Returns whether a field has a non-default value. */
function isSet(field: unknown): boolean {
  return field !== undefined && field !== 0 && field !== false && field !== null;
}

function putAppend(node: ServerNode, call: WriteCall, timeoutMs: number): Attempt {
  const { key = noBytes, value = noBytes, kind } = call.operations[0]!;
  const { clientId } = call.session!;
  const request = {
    Key: key,
    Value: value,
    Op: kind === OperationKind.put ? writes.Put : writes.Append,
    ClientId: clientId,
    RequestId: call.requestId,
  };
  return node.putAppend(request, timeoutMs, convertReplies(call.done!));
}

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
