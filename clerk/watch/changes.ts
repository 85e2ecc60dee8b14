import { clerkLimits } from "../../config/options.js";
import {
  listenToAbort,
  stopListeningToAbort,
  type AbortListener,
} from "../../lib/abortListeners.js";
import { backoffMs } from "../../lib/backoff.js";
import { noBytes } from "../../lib/bytes.js";
import type { Timer } from "../../lib/environment.js";
import { Outcome, type Range, type WatchReply } from "../../proto/keyValue.js";
import { RpcError, RpcStatus } from "../../rpc/api/status.js";
import type { Calls } from "../calls/calls.js";
import { remedyFor } from "../calls/outcome.js";
import type { KnownNode } from "../calls/nodeTable.js";
import type { WatchStream } from "../calls/serverNode.js";
import { ClerkError } from "../errors.js";

/** The longest silence that a node is granted, as a multiple of `watchSilenceMs`. */
const patienceMax = 64;

/**
 * What changes in some ranges, from one revision on, without a gap or a repetition. When a node fails,
 * falls silent or ends its stream, the next node continues where it stopped.
 */
export class Changes implements AbortListener {
  /** The next reply reports the changes from this revision on. */
  from: number;
  readonly #calls: Calls;
  readonly #ranges: readonly Range[];
  readonly #previous: boolean;
  readonly #signal: AbortSignal | undefined;
  /** The history to which `from` belongs; empty if that is not known. */
  #history: Uint8Array = noBytes;
  /** The node that is watched. Most watches begin at a random one, to spread the work. */
  #node: KnownNode;
  #stream: WatchStream | null = null;
  /** Since when the application has been waiting for the node; `Infinity` while it does not wait. */
  #waitsSince = Infinity;
  /** Grows with each silence, because a large reply may take long on a slow link. */
  #patience = 1;
  /** Nodes that have failed since the last reply. */
  #failures = 0;
  /** How many of them don't know the service `KeyValue`. */
  #tooOld = 0;
  /** How many times since the last reply a node had not reached `from`. */
  #ahead = 0;
  #cancelTimer: Timer | null = null;
  #wake: (() => void) | null = null;
  #stopped = false;

  /** @param node where the watch begins. */
  constructor(
    calls: Calls,
    ranges: readonly Range[],
    from: number,
    previous: boolean,
    signal: AbortSignal | undefined,
    node = pickNode(calls),
  ) {
    this.from = from;
    this.#calls = calls;
    this.#ranges = ranges;
    this.#previous = previous;
    this.#signal = signal;
    this.#node = node;
    listenToAbort(calls.closing, this);
    if (signal !== undefined) listenToAbort(signal, this);
  }

  /** The history to which the last reply belongs; empty if that is not known. */
  get history(): Uint8Array {
    return this.#history;
  }

  /**
   * The next reply. Null: the history no longer reaches back to `from`, or not up to it, because an older backup was
   * restored.
   */
  async next(): Promise<WatchReply | null> {
    for (;;) {
      this.#checkAborted();
      try {
        return this.#read(await this.#receive());
      } catch (error) {
        if (!(error instanceof RpcError)) throw error;
        await this.#recover(error);
      }
    }
  }

  /** Watches at this node from now on. */
  moveTo(node: KnownNode): void {
    this.#leave();
    this.#node = node;
  }

  /** Goes on from `revision`. @param history empty: whatever history the nodes have now. */
  restart(revision: number, history: Uint8Array = noBytes): void {
    this.#leave();
    this.from = revision;
    this.#history = history;
  }

  /** A running `next` rejects. */
  stop(): void {
    this.#stopped = true;
    stopListeningToAbort(this.#calls.closing, this);
    if (this.#signal !== undefined) stopListeningToAbort(this.#signal, this);
    this.onAbort();
  }

  onAbort(): void {
    this.#leave();
    this.#wake?.();
  }

  // --- one stream

  async #receive(): Promise<WatchReply> {
    this.#stream ??= this.#open();
    this.#waitsSince = this.#calls.environment.now();
    try {
      const { value } = await this.#stream.next();
      if (value !== undefined) return value;
      throw new RpcError(RpcStatus.UNAVAILABLE, "the node has ended the watch");
    } finally {
      this.#waitsSince = Infinity;
    }
  }

  #open(): WatchStream {
    this.#watchSilence();
    return this.#node.stub.watch({
      ranges: this.#ranges,
      from: this.from,
      previous: this.#previous,
      history: this.#history,
    });
  }

  #read(reply: WatchReply): WatchReply | null {
    const { outcome, revision, history } = reply;
    if (outcome === Outcome.revisionAhead) this.#ahead++;
    // One node may lag behind, but the leader does not.
    if (outcome === Outcome.revisionGone || this.#ahead >= this.#calls.table.all.length) {
      this.#leave();
      this.#ahead = 0;
      return null;
    }
    if (outcome !== Outcome.ok)
      throw new RpcError(RpcStatus.UNAVAILABLE, `the node answered with the outcome ${outcome}`);
    if (history.length > 0) this.#history = Uint8Array.from(history);
    this.from = revision + 1;
    this.#patience = 1;
    this.#failures = 0;
    this.#tooOld = 0;
    this.#ahead = 0;
    return reply;
  }

  #leave(): void {
    this.#cancelTimer?.();
    this.#cancelTimer = null;
    this.#stream?.cancel();
    this.#stream = null;
  }

  /** A node sends something every few seconds, even if nothing has changed. */
  #watchSilence(): void {
    const { environment } = this.#calls;
    const silenceMs = clerkLimits.watchSilenceMs * this.#patience;
    const waitedMs = Math.max(0, environment.now() - this.#waitsSince);
    if (waitedMs >= silenceMs) {
      this.#patience = Math.min(patienceMax, this.#patience * 2);
      this.#stream?.cancel();
      return;
    }
    this.#cancelTimer = environment.setTimer(Math.ceil(silenceMs - waitedMs), () =>
      this.#watchSilence(),
    );
    this.#cancelTimer.setRef?.(false);
  }

  // --- after a failure

  async #recover(error: RpcError): Promise<void> {
    this.#leave();
    this.#checkAborted();
    this.#checkHopeless(error);
    const { table, options, environment } = this.#calls;
    const nodeCount = table.all.length;
    this.#node = table.after(this.#node);
    this.#failures++;
    if (this.#failures % nodeCount > 0) return;
    const rounds = this.#failures / nodeCount - 1;
    const { backoffMsMin, backoffMsMax } = options;
    await this.#sleep(backoffMs(rounds, backoffMsMin, backoffMsMax, environment.random()));
  }

  #sleep(ms: number): Promise<void> {
    return new Promise((resolve) => {
      const cancelTimer = this.#calls.environment.setTimer(ms, resolve);
      this.#wake = () => {
        cancelTimer();
        resolve();
      };
    });
  }

  #checkAborted(): void {
    const explanation = "the watch has ended";
    if (this.#calls.closing.aborted) throw new ClerkError("CLOSED", explanation);
    if (this.#stopped || this.#signal?.aborted === true)
      throw new ClerkError("CANCELLED", explanation, { cause: this.#signal?.reason });
  }

  /** @throws ClerkError when every node would answer the same. */
  #checkHopeless(cause: RpcError): void {
    const { status, message } = cause;
    const nodeCount = this.#calls.table.all.length;
    if (status === RpcStatus.UNIMPLEMENTED) this.#tooOld++;
    const pauses = Math.floor(this.#failures / nodeCount);
    const remedy =
      this.#tooOld === nodeCount
        ? "NOT_SUPPORTED"
        : remedyFor({ status, text: message, sent: true }, pauses);
    if (remedy !== "nextNode" && remedy !== "wait")
      throw new ClerkError(remedy, message, { cause });
  }
}

function pickNode({ environment, table }: Calls): KnownNode {
  return table.all[Math.floor(environment.random() * table.all.length)]!;
}
