import { setTimeout as sleep } from "node:timers/promises";
import type { KvEntry } from "../../proto/keyValue.js";
import { RpcError, RpcStatus } from "../../rpc/api/status.js";
import type { MprpcController } from "../../rpc/mprpcController.js";
import { rpcDefaults } from "../../rpc/options.js";

/** Maximum number of concurrent large reads. */
const maxCalls = 2;
const slowClientPauseMs = 50;
/** Per-call buffer limit. Higher than the reply size limit, because a call may filter out most of the entries. */
const maxCallBytes = 4 * rpcDefaults.maxReplyBytes;
/** Bytes charged per entry in addition to its key and value. Exceeds the encoding overhead in a reply. */
const entryOverheadBytes = 128;

export function bytesOf({ key, value }: KvEntry): number {
  return entryOverheadBytes + key.length + value.length;
}

/**
 * Bounds the memory used by reads that span several store pages. The etcd API has no paging, so such a call buffers all
 * its entries until it responds.
 */
export class LargeReads {
  /** The calls that hold a slot, and the bytes that each has buffered. */
  readonly #running = new Map<MprpcController, number>();
  /** The calls waiting for a slot, in arrival order. */
  readonly #waiting = new Map<MprpcController, () => void>();

  /** Resolves when the call has acquired a slot. `end` releases it. */
  async begin(call: MprpcController): Promise<void> {
    while (!this.#running.has(call)) {
      if (this.#running.size < maxCalls) this.#running.set(call, 0);
      else await new Promise<void>((resolve) => this.#waiting.set(call, resolve));
      if (call.isCanceled() || call.origin.isOutputFull?.() !== true) return;
      // Backpressure: release the slot while the client is slow, so that replies don't pile up and others can proceed.
      this.end(call);
      await sleep(slowClientPauseMs);
    }
  }

  /** @throws RpcError if the call has buffered more than `maxCallBytes`. */
  count(call: MprpcController, bytes: number): void {
    const total = this.#running.get(call)! + bytes;
    this.#running.set(call, total);
    if (total <= maxCallBytes) return;
    const text = "range is too large: paginate with a limit, sorted by key";
    throw new RpcError(RpcStatus.RESOURCE_EXHAUSTED, `etcdserver: ${text}`);
  }

  /** Releases the call's slot, if it holds one. */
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
