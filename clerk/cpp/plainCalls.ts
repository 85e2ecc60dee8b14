import { noBytes } from "../../lib/bytes.js";
import { OperationKind, type KvReply } from "../../proto/keyValue.js";
import { writes } from "../../proto/operations.js";
import type { Call } from "../calls/call.js";
import { GetCall, OpenSessionCall, WriteCall } from "../calls/callKinds.js";
import type { Attempt, AttemptDone, ServerNode } from "../calls/serverNode.js";
import { convertReplies } from "./convertReplies.js";
import { V1Reads } from "./v1.js";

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
