import { KiB } from "../../lib/bytes.js";
import type { KvReply, WriteBatchReply } from "../../proto/keyValue.js";
import { writeMethod } from "../../proto/keyValueCodecs.js";
import { none } from "../../proto/keyValueParts.js";
import { replicated } from "../../proto/limits.js";
import { traceCallers } from "../../rpc/tracing.js";
import type { Attempt, AttemptDone, NodeCalls } from "../connection/serverNode.js";
import { Call, Failure, type Request } from "./call.js";
import { isKnownOutcome, toFailure } from "./outcome.js";
import type { AttemptOptions, RetryLoop } from "./retry.js";
import type { QueuedWrite } from "./write.js";

/** The size of the keys and values in a batch. A larger write is sent alone. */
const maxBatchBytes = 512 * KiB;

/**
 * What a request has told one write of its batch. "skipped" means that it was not executed because others were
 * rejected. Undefined means nothing: the write was omitted or not reached, or the whole batch has failed.
 */
export type Verdict = KvReply | Failure | "skipped" | undefined;

type BatchReply = KvReply | WriteBatchReply;

/** One request for consecutive writes of a session. It maps the reply back to the writes. */
export class WriteBatch implements Request<BatchReply> {
  readonly name = "batch";
  readonly bytes: number;
  readonly isWrite = true;
  readonly #writes: readonly QueuedWrite[];
  /** The writes in the latest attempt. Each attempt omits those that have stopped by then. */
  #sent: readonly QueuedWrite[];

  constructor(writes: readonly QueuedWrite[]) {
    this.bytes = writes.reduce((sum, { write }) => sum + write.bytes, 0);
    this.#writes = writes;
    this.#sent = writes;
  }

  /** Returns the call for `run`. */
  createCall(): Call<BatchReply> {
    return Call.batch(
      this,
      this.#writes.map((it) => it.call),
    );
  }

  /** Resolves to the verdicts by position in the batch. */
  async run(loop: RetryLoop, batchCall: Call<BatchReply>): Promise<readonly Verdict[] | Failure> {
    const onAttempt: AttemptOptions["onAttempt"] = (endpoint, now, isRetry) => {
      this.#sent = this.#sent.filter(({ call }) => !call.stopped);
      for (const { write, call } of this.#sent)
        write.onAttempt?.(endpoint, now, isRetry || call.isAmbiguous);
    };
    const running = loop.run(batchCall, { onAttempt });
    if (this.#writes.length > 1) traceCallers(writeMethod, this.#writes, running);
    const result = await running;
    return result instanceof Failure ? result : this.#toVerdicts(result);
  }

  send(node: NodeCalls, timeoutMs: number, done: AttemptDone<BatchReply>): Attempt {
    const { write: first, context } = this.#sent[0]!;
    // The request of a lone write belongs to its caller's trace.
    if (this.#writes.length === 1)
      return context.runInAsyncScope(() => first.send(node, timeoutMs, done));
    const writes = this.#sent.map(({ write }) => write.toMessage(first.id));
    return node.writeBatch({ writes }, timeoutMs, done);
  }

  #toVerdicts(result: BatchReply): readonly Verdict[] {
    const sent = this.#sent;
    const { replies, rejections } =
      "replies" in result ? result : { replies: [result], rejections: none };
    // For an unrecognized outcome, retry in smaller batches. Once the write is alone, the retry loop reports it.
    if (!replies.every(({ outcome }) => isKnownOutcome(outcome))) return none;
    const verdicts: Verdict[] = rejections.length > 0 ? sent.map(() => "skipped") : [...replies];
    for (const rejection of rejections) verdicts[rejection.position] = toFailure(rejection);
    let next = 0;
    return this.#writes.map((it) => (it === sent[next] ? verdicts[next++] : undefined));
  }
}

export function exceedsBatch(bytes: number, items: number): boolean {
  return bytes > maxBatchBytes || items > replicated.maxTxnItems;
}
