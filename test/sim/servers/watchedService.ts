import type { ServerReply } from "../../../clerk/connection/serverNode.js";
import { Err, readErr } from "../../../proto/err.js";
import type { mprpc } from "../../../proto/index.js";
import { Outcome, type KvReply, type ReadRequest } from "../../../proto/keyValue.js";
import type { RpcService } from "../../../rpc/service.js";
import type { Invariants, NodeView } from "../invariants.js";
import type { ForwardedWrites } from "./forwardedWrites.js";
import { watchReply } from "./watchMessages.js";

interface WatchedServer extends NodeView {
  readonly lastApplied: number;
  readonly event: (what: string) => void;
}

/**
 * Wraps a service so that every request and reply is checked against the invariants.
 * @param hasExited returns true once the server process has exited.
 */
export function watchedService(
  service: RpcService,
  server: WatchedServer,
  context: {
    readonly invariants: Invariants;
    readonly readsAreWatched: boolean;
    readonly forwarded: ForwardedWrites;
  },
  hasExited: () => boolean,
): RpcService {
  const { invariants } = context;
  return {
    descriptor: service.descriptor,
    ...(service.callStream && { callStream: service.callStream.bind(service) }),
    callMethod: (method, controller, request, done) => {
      server.event(method.name);
      if (method.name === "Propose")
        context.forwarded.received(request as mprpc.forwarding.v1.ProposeRequest);
      const commitAtRequest = invariants.commitIndex;
      service.callMethod(method, controller, request, (reply) => {
        if (hasExited()) return;
        if (!controller.failed() && reply !== null) {
          if (isWriteDone(method.name, reply))
            invariants.writeAcknowledged(server, server.lastApplied);
          else if (context.readsAreWatched && isNewestRead(method.name, request, reply))
            invariants.readConfirmed(server.id, server.lastApplied, commitAtRequest);
          watchReply(method, request, reply, (asked, response) =>
            invariants.replyLeaves(server, asked, response),
          );
        }
        done(reply);
      });
    },
  };
}

function isWriteDone(method: string, reply: unknown): boolean {
  if (method === "PutAppend") return readErr((reply as ServerReply).Err) === Err.ok;
  return (
    ["Write", "WriteBatch"].includes(method) && (reply as KvReply).outcome <= Outcome.comparedFalse
  );
}

function isNewestRead(method: string, request: unknown, reply: unknown): boolean {
  if (method === "Get") return readErr((reply as ServerReply).Err) !== Err.wrongLeader;
  if (method !== "Read" || (reply as KvReply).outcome !== Outcome.ok) return false;
  const { revision, stale, maxAgeMs } = request as ReadRequest;
  return revision === 0 && !stale && maxAgeMs === 0;
}
