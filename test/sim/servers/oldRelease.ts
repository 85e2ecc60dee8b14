/** Makes a server behave like a release from before PUT_NEXT, and checks that no such release could meet one. */

import { decodeWrites, hasWrites } from "../../../kvserver/state/log/entries.js";
import { listOperations } from "../../../kvserver/state/log/operationRules.js";
import type { mprpc } from "../../../proto/index.js";
import { OperationKind, type KvOperation, type Txn } from "../../../proto/keyValue.js";
import { nativeVersion, type LogEntry, type RaftCore } from "../../../raft/core/index.js";
import type { RpcService } from "../../../rpc/service.js";
import { RpcStatus } from "../../../rpc/status.js";

/** No release knows this kind of operation. */
const unknownKind = 99;

/** Wraps a service so that it lacks RequireVersion, and rejects a client's PUT_NEXT as an unknown operation. */
export function asOldRelease(service: RpcService, failed: (error: Error) => void): RpcService {
  return {
    ...service,
    callMethod: (method, controller, request, done) => {
      if (method.name === "RequireVersion") {
        controller.setFailed(`unknown method ${method.name}`, RpcStatus.UNIMPLEMENTED);
        return done(null);
      }
      if (method.name === "Propose") {
        const { commands } = request as mprpc.forwarding.v1.ProposeRequest;
        if (commands.some(hasPutNext)) failed(new Error("PUT_NEXT was forwarded to an old node"));
      }
      for (const operation of listPutNexts(getWrites(method.name, request)))
        Object.assign(operation, { kind: unknownKind });
      service.callMethod(method, controller, request, done);
    },
  };
}

/** Returns the entry, if any, that holds a PUT_NEXT although the log is still open to an old release. */
export function findEarlyPutNext(
  entries: readonly LogEntry[],
  { versions }: Pick<RaftCore["log"], "versions">,
): LogEntry | undefined {
  return entries.find(
    ({ index, type, command }) =>
      type === undefined && versions.at(index).version === nativeVersion && hasPutNext(command),
  );
}

function getWrites(method: string, request: unknown): readonly Txn[] {
  if (method === "WriteBatch") return (request as { writes: readonly Txn[] }).writes;
  return method === "Write" ? [request as Txn] : [];
}

function hasPutNext(command: Uint8Array): boolean {
  return hasWrites(command) && listPutNexts(decodeWrites(command)).length > 0;
}

function listPutNexts(writes: readonly Txn[]): KvOperation[] {
  return writes
    .flatMap((txn) => listOperations(txn))
    .filter(({ kind }) => kind === OperationKind.putNext);
}
