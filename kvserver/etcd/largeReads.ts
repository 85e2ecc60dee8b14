import { setTimeout as sleep } from "node:timers/promises";
import type { KvEntry } from "../../proto/keyValue.js";
import { RpcError, RpcStatus } from "../../rpc/api/status.js";
import type { MprpcController } from "../../rpc/mprpcController.js";
import { rpcDefaults } from "../../rpc/options.js";

/** So many calls collect entries at the same time. */
const maxCalls = 2;
const slowClientPauseMs = 50;
/** More than a reply can hold, because a call may sort or filter the entries, and answer with only a few. */
const maxCallBytes = 4 * rpcDefaults.maxReplyBytes;
/** What an entry counts beside its key and value. That is more than it takes in a reply. */
const entryOverheadBytes = 128;

export function bytesOf({ key, value }: KvEntry): number {
  return entryOverheadBytes + key.length + value.length;
}

/**
 * Bounds the memory of the calls that read more than one page of the store. etcd's API has no pages: such a call holds
 * all its entries until it answers.
 */
export class LargeReads {
  /** The calls whose turn it is, and how many bytes they have collected. */
  readonly #running = new Map<MprpcController, number>();
  /** In the order in which they came. */
  readonly #waiting = new Map<MprpcController, () => void>();

  /** Resolves when it is the call's turn. That lasts until `end`. */
  async begin(call: MprpcController): Promise<void> {
    while (!this.#running.has(call)) {
      if (this.#running.size < maxCalls) this.#running.set(call, 0);
      else await new Promise<void>((resolve) => this.#waiting.set(call, resolve));
      if (call.isCanceled() || call.origin.isOutputFull?.() !== true) return;
      // Otherwise the replies for a slow client would pile up. Other clients need not wait for it.
      this.end(call);
      await sleep(slowClientPauseMs);
    }
  }

  /** @throws RpcError when the call has collected too much. */
  count(call: MprpcController, bytes: number): void {
    const total = this.#running.get(call)! + bytes;
    this.#running.set(call, total);
    if (total <= maxCallBytes) return;
    const text =
      "the range is too large: read it in parts, with a limit and in the order of the keys";
    throw new RpcError(RpcStatus.RESOURCE_EXHAUSTED, `etcdserver: ${text}`);
  }

  /** The call needs its entries no more. Does nothing if it is not its turn. */
  end(call: MprpcController): void {
    if (!this.#running.delete(call)) return;
    const [next] = this.#waiting;
    if (next === undefined) return;
    const [nextCall, go] = next;
    this.#waiting.delete(nextCall);
    this.#running.set(nextCall, 0);
    go();
  }
}
