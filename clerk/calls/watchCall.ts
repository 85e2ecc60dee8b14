import { Outcome, type WatchReply } from "../../proto/keyValue.js";
import type { RpcError } from "../../rpc/status.js";
import { Call } from "./call.js";
import type { KnownNode } from "./nodeTable.js";
import type { Attempt, AttemptFailure, ServerNode, NodeReply } from "./serverNode.js";

/** A watch's stream to one node. */
export interface ReplyStream {
  /** Rejects with an RpcError when the stream closes for any reason. */
  next(): Promise<WatchReply>;
  cancel(): void;
}

interface FirstReply extends NodeReply {
  readonly reply: WatchReply;
}

/**
 * Opens or resumes a watch stream and resolves to its first reply. Modeled as a call without a deadline, so that it
 * reuses failover, backoff and member discovery.
 */
export class WatchCall extends Call<WatchReply> {
  /** The failure of the previous stream to `preferredNode`. It counts as the first failed attempt. */
  readonly interruption: AttemptFailure | null;
  readonly #open: (node: ServerNode) => ReplyStream;

  constructor(
    open: (node: ServerNode) => ReplyStream,
    node: KnownNode,
    interruption: RpcError | null,
    signal: AbortSignal,
  ) {
    super("watch", 0, ({ reply }: FirstReply) => reply, { timeoutMs: Infinity, signal }, true);
    this.preferredNode = node;
    this.interruption = interruption && toFailure(interruption);
    this.#open = open;
  }

  override get isUrgent(): boolean {
    return true;
  }

  override send(node: ServerNode): Attempt {
    const done = this.done!;
    const stream = this.#open(node);
    stream.next().then(
      (reply) => {
        // Compacted and future revisions are handled by the watch, so they don't fail the call.
        const { compacted, futureRevision, ok } = Outcome;
        const isHandled = reply.outcome === compacted || reply.outcome === futureRevision;
        const first: FirstReply = { outcome: isHandled ? ok : reply.outcome, leader: 0, reply };
        return done(first, null);
      },
      (error: RpcError) => done(null, toFailure(error)),
    );
    return { sent: true, startCancel: () => stream.cancel() };
  }
}

function toFailure({ status, message }: RpcError): AttemptFailure {
  return { status, text: message, sent: true };
}
