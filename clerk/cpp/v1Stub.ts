/**
 * Support for protocol v1 nodes, such as C++ nodes. They serve only a single put, append or get, ignore unknown methods,
 * and deduplicate requests by each client's last request ID.
 */

import { noBytes, toLatin1 } from "../../lib/bytes.js";
import { random } from "../../lib/environment.js";
import { Err, readErr } from "../../proto/err.js";
import {
  OperationKind,
  Outcome,
  type KvReply,
  type ReadRequest,
  type WriteRequest,
} from "../../proto/keyValue.js";
import type { Init } from "../../proto/keyValueCodecs.js";
import { noEntry, none } from "../../proto/keyValueParts.js";
import { writes } from "../../proto/operations.js";
import { RpcError, RpcStatus } from "../../rpc/status.js";
import {
  unsent,
  type Attempt,
  type AttemptDone,
  type AttemptFailure,
  type NodeCalls,
  type ServerNode,
  type ServerReply,
} from "../connection/serverNode.js";
import { clerkLimits } from "../options.js";

/** The largest key and value that fit in a request to a C++ node. */
const maxBytes = 60_000 - clerkLimits.requestOverheadBytes;
const idDigits = 39;

const unsupported: AttemptFailure = {
  status: RpcStatus.FAILED_PRECONDITION,
  text: "this cluster supports only put, append and get, because it runs in C++-compatible mode",
  sent: false,
};
const tooLarge: AttemptFailure = {
  ...unsupported,
  text: `a C++ node accepts at most ${maxBytes} bytes`,
  reason: "tooLarge",
};
const notCommitted: AttemptFailure = {
  status: RpcStatus.UNAVAILABLE,
  text: "not the leader",
  sent: true,
};
const sessionUnknown: KvReply = {
  outcome: Outcome.sessionExpired,
  leader: 0,
  revision: 0,
  results: none,
};

/** Generates a random decimal client ID. The C++ clerk's IDs are predictable, because its generator is unseeded. */
export function v1ClientId(): Uint8Array {
  const digits = Array.from({ length: idDigits }, (_, position) =>
    Math.floor(position === 0 ? 1 + 9 * random() : 10 * random()),
  );
  return Buffer.from(digits.join(""), "latin1");
}

/** Translates calls to `kvServerRpc`, and rejects those that have no translation. */
export class V1Stub implements NodeCalls {
  readonly #node: ServerNode;
  /** Reads have their own client ID. With the writes' ID, they would change the request ID that deduplicates writes. */
  readonly #readerId = v1ClientId();
  #reads = 0;

  constructor(node: ServerNode) {
    this.#node = node;
  }

  write(request: Init<WriteRequest>, timeoutMs: number, done: AttemptDone<KvReply>): Attempt {
    const { compares = none, operations = none, otherwise = none } = request;
    const { key = noBytes, value = noBytes, kind, ...more } = operations[0] ?? {};
    const isPlain =
      operations.length + compares.length + otherwise.length === 1 &&
      (kind === OperationKind.put || kind === OperationKind.append) &&
      !Object.values(more).some(Boolean);
    if (!isPlain) return unsent(done, null, unsupported);
    if (key.length + value.length > maxBytes) return unsent(done, null, tooLarge);
    // This write belongs to a session, and a v1 node has no sessions.
    if (request.firstUnfinished) return unsent(done, sessionUnknown, null);
    const Op = kind === OperationKind.put ? writes.Put : writes.Append;
    const args = {
      Key: key,
      Value: value,
      Op,
      ClientId: request.clientId!,
      RequestId: request.requestId!,
    };
    // The node also replies "wrong leader" when a commit times out, so the outcome is unknown.
    const ended: typeof done = (reply, failure) =>
      reply?.outcome === Outcome.wrongLeader ? done(null, notCommitted) : done(reply, failure);
    return this.#node.putAppend(args, timeoutMs, convertReplies(ended));
  }

  read(request: Init<ReadRequest>, timeoutMs: number, done: AttemptDone<KvReply>): Attempt {
    const { reads = none, valuesOnly, ...more } = request;
    const isPlain = valuesOnly === true && reads.length === 1 && !Object.values(more).some(Boolean);
    return isPlain ? this.get(reads[0]!.key!, timeoutMs, done) : unsent(done, null, unsupported);
  }

  /** The only call that is safe with a node whose protocol version is unknown. */
  get(Key: Uint8Array, timeoutMs: number, done: AttemptDone<KvReply>): Attempt {
    if (Key.length > maxBytes) return unsent(done, null, tooLarge);
    const args = { Key, ClientId: this.#readerId, RequestId: ++this.#reads };
    return this.#node.get(args, timeoutMs, convertReplies(done));
  }

  readonly writeBatch = reject;
  readonly keepAlive = reject;
  readonly openSession = reject;

  watch(): ReturnType<NodeCalls["watch"]> {
    return {
      next: () => Promise.reject(new RpcError(unsupported.status, unsupported.text)),
      cancel() {},
    };
  }
}

function reject(_request: unknown, _timeoutMs: number, done: AttemptDone<never>): Attempt {
  return unsent(done, null, unsupported);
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
function convertReplies(done: AttemptDone<KvReply>): AttemptDone<ServerReply> {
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
