import { noBytes } from "../../lib/bytes.js";
import { OperationKind, type KvReply } from "../../proto/keyValue.js";
import { writes } from "../../proto/operations.js";
import type { Call } from "../calls/call.js";
import { GetCall, OpenSessionCall, WriteCall } from "../calls/requests.js";
import type { Attempt, AttemptDone, GetRequest, ServerNode } from "../calls/serverNode.js";
import { convertReplies } from "../calls/serverReplies.js";
import { V1Reads } from "./v1.js";

/**
 * Calls nodes without the service `KeyValue`. These are C++ nodes, nodes that share their log with C++
 * nodes, and nodes of older versions. They know only plain calls: a single put, append or get.
 */
export class PlainCalls {
  readonly #v1Reads = new V1Reads();

  /** Whether `node` may not get `call` in any other way. It answers a Get whatever its revision is. */
  static areNeeded(node: ServerNode, call: Call): boolean {
    if (call instanceof OpenSessionCall) return false;
    if (node.revision !== 2 || node.lacksKeyValue || node.refusesSessions) return true;
    return call.session?.isV1 === true;
  }

  static isPlain(call: Call): boolean {
    return call instanceof GetCall || (call instanceof WriteCall && isPlainWrite(call));
  }

  /** Only for plain calls. */
  send(node: ServerNode, call: Call, timeoutMs: number): Attempt {
    if (call instanceof WriteCall) return putAppend(node, call, timeoutMs);
    return this.get(node, (call as GetCall).key, timeoutMs, call.done!);
  }

  get(node: ServerNode, key: Uint8Array, timeoutMs: number, done: AttemptDone<KvReply>): Attempt {
    return node.get(this.#getRequest(node, key), timeoutMs, convertReplies(done));
  }

  #getRequest(node: ServerNode, key: Uint8Array): GetRequest {
    if (node.revision === 2) return { Key: key, ClientId: noBytes, RequestId: 0 };
    return this.#v1Reads.next(key);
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

/** Whether a field differs from its default. */
function isSet(field: unknown): boolean {
  return field !== undefined && field !== 0 && field !== false && field !== null;
}

function putAppend(node: ServerNode, call: WriteCall, timeoutMs: number): Attempt {
  const { key = noBytes, value = noBytes, kind } = call.operations[0]!;
  const { clientId, firstUnfinished } = call.session!;
  const request = {
    Key: key,
    Value: value,
    Op: kind === OperationKind.put ? writes.Put : writes.Append,
    ClientId: clientId,
    RequestId: call.requestId,
    FirstUnfinished: firstUnfinished,
  };
  return node.putAppend(request, timeoutMs, convertReplies(call.done!));
}
