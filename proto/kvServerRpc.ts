/** The service of the C++ original. Its messages are compiled by pbjs. */

import { fromPbjs } from "../rpc/pbjs.js";
import {
  withMethods,
  type Codec,
  type MethodDescriptor,
  type ServiceDescriptor,
} from "../rpc/service.js";
import { RpcError, RpcStatus } from "../rpc/status.js";
import { raftKVRpcProctoc as messages } from "./gen/kvServerRPC.js";
import { schema } from "./gen/kvServerRPC.schema.js";

export type GetArgs = messages.GetArgs;
export type GetReply = messages.GetReply;
export type PutAppendArgs = messages.PutAppendArgs;
export type PutAppendReply = messages.PutAppendReply;

const service = fromPbjs({ raftKVRpcProctoc: messages }, messages.kvServerRpc, { schema });
const { get, putAppend } = service.method;

export const kvServerRpcMethods: {
  readonly PutAppend: MethodDescriptor<messages.PutAppendArgs.$Properties, PutAppendReply>;
  readonly Get: MethodDescriptor<messages.GetArgs.$Properties, GetReply>;
} = {
  PutAppend: { ...putAppend, request: withSafeRequestId(putAppend.request) },
  Get: { ...get, request: withSafeRequestId(get.request) },
};

export const kvServerRpcDescriptor: ServiceDescriptor = withMethods(
  service,
  Object.values(kvServerRpcMethods),
);

/**
 * pbjs decodes an int64 as a Long, even with --force-number, and rounds what it encodes. A rounded ID would make two
 * requests look like duplicates.
 */
function withSafeRequestId<T extends { RequestId?: number | null }>(codec: Codec<T>): Codec<T> {
  return {
    encode(message, writer) {
      toSafeRequestId(message.RequestId ?? 0);
      codec.encode(message, writer);
    },
    decode(bytes) {
      const message = codec.decode(bytes);
      message.RequestId = toSafeRequestId(message.RequestId);
      return message;
    },
  };
}

function toSafeRequestId(value: unknown): number {
  const id = Number(value);
  if (Number.isSafeInteger(id)) return id;
  throw new RpcError(
    RpcStatus.INVALID_ARGUMENT,
    `RequestId must be an integer of at most 53 bits, not ${String(value)}`,
  );
}
