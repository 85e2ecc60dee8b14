import { captureContext } from "../../lib/background.js";
import { tick } from "../../lib/tick.js";
import { Outcome, type KvReply, type ReadRequest } from "../../proto/keyValue.js";
import { readMethod, type Init } from "../../proto/keyValueCodecs.js";
import { traceCallers } from "../../rpc/tracing.js";
import { Call, Failure, type Request } from "./call.js";
import type { RetryLoop } from "./retry.js";

/** A node can read about this many keys without yielding to other work. */
const maxGetsPerBatch = 100;
/** A get of a longer key is sent alone, which bounds the size of a batch. */
const maxKeyBytes = 1024;

/** A class instead of an object literal, to avoid V8's pretenuring: see `Link`. */
class Get {
  readonly call: Call<KvReply>;
  readonly context = captureContext();
  readonly resolve: (result: KvReply | Failure | Promise<KvReply | Failure>) => void;

  constructor(call: Call<KvReply>, resolve: Get["resolve"]) {
    this.call = call;
    this.resolve = resolve;
  }
}

/** Whether the request is a linearizable read of the latest value of one key. */
export function isPlainGet({
  reads,
  valuesOnly,
  revision,
  stale,
  anyNode,
  maxAgeMs,
}: Init<ReadRequest>): boolean {
  return valuesOnly === true && reads?.length === 1 && !(revision || stale || anyNode || maxAgeMs);
}

/**
 * Sends the first get of an event-loop iteration at once, and the others together at its end. A get never joins a
 * request that has been sent, because the node may already have served it, and the get would then miss a write that was
 * acknowledged since.
 */
export class GetBatcher {
  readonly #loop: RetryLoop;
  /** Undefined until the first get of this iteration. */
  #waiting: Get[] | undefined;

  constructor(loop: RetryLoop) {
    this.#loop = loop;
  }

  run(call: Call<KvReply>): Promise<KvReply | Failure> {
    const waiting = this.#waiting;
    if (waiting === undefined) {
      this.#waiting = [];
      tick.work(this.#flush);
    }
    if (waiting === undefined || call.request.bytes > maxKeyBytes) return this.#loop.run(call);
    return new Promise((resolve) => {
      call.wake = () => resolve(call.stopped!);
      waiting.push(new Get(call, resolve));
    });
  }

  readonly #flush = (): void => {
    const gets = this.#waiting!.filter(({ call }) => !call.stopped);
    this.#waiting = undefined;
    if (gets.length === 1) return this.#sendAlone(gets[0]!);
    for (let at = 0; at < gets.length; at += maxGetsPerBatch)
      void this.#send(gets.slice(at, at + maxGetsPerBatch));
  };

  async #send(gets: readonly Get[]): Promise<void> {
    const calls = gets.map(({ call }) => call);
    const reads = calls.map(({ request }) => ({ key: request.key }));
    const request: Request<KvReply> = {
      name: "get",
      bytes: calls.reduce((sum, call) => sum + call.request.bytes, 0),
      isWrite: false,
      send: (node, timeoutMs, done) => node.read({ reads, valuesOnly: true }, timeoutMs, done),
    };
    const sent = this.#loop.run(Call.batch(request, calls));
    traceCallers(readMethod, gets, sent);
    const reply = await sent;
    for (const [at, get] of gets.entries()) {
      get.call.leaveBatch();
      // Retry this get alone if the batch failed, perhaps because of another key, or if other values filled the reply.
      if (
        reply instanceof Failure ||
        reply.outcome !== Outcome.ok ||
        reply.results[at]?.more !== false
      )
        this.#sendAlone(get);
      else get.resolve({ ...reply, results: [reply.results[at]] });
    }
  }

  #sendAlone({ call, context, resolve }: Get): void {
    resolve(context.runInAsyncScope(() => this.#loop.run(call)));
  }
}
