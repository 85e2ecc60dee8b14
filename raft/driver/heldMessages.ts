/** Outgoing requests and replies. */

import { pushAll } from "../../lib/arrays.js";
import type { OutgoingReply, OutgoingRequest } from "../core/types.js";

export interface Messages {
  readonly requests: readonly OutgoingRequest[];
  readonly replies: readonly OutgoingReply[];
}

interface Held {
  readonly requests: OutgoingRequest[];
  readonly replies: OutgoingReply[];
}

/** Holds back outgoing messages until the state that they depend on is durable. */
export class HeldMessages {
  /** One element per in-flight save, oldest first. */
  #held: Held[] = [];

  /** True if a save is in flight. */
  get isSaving(): boolean {
    return this.#held.length > 0;
  }

  /** Registers a new save and holds the messages until it completes. */
  holdForNewSave({ requests, replies }: Messages): void {
    this.#held.push({ requests: [...requests], replies: [...replies] });
  }

  /** Holds the messages until the most recent in-flight save completes. */
  holdForLastSave({ requests, replies }: Messages): void {
    const last = this.#held.at(-1)!;
    pushAll(last.requests, requests);
    pushAll(last.replies, replies);
  }

  /** Called when the oldest save is durable. Returns the messages that were held for it. */
  release(): Messages | undefined {
    return this.#held.shift();
  }
}

interface PendingRead {
  readonly round: number;
  readonly done: (index: number) => void;
}

/** Reads that are waiting for a quorum to confirm this node's leadership. */
export class PendingReads {
  readonly #reads: PendingRead[] = [];

  /** `round` must be nondecreasing across calls. */
  add(round: number, done: (index: number) => void): void {
    this.#reads.push({ round, done });
  }

  /** The reads up to `round` may be served once the state machine has applied `index`. */
  confirm(round: number, index: number): void {
    let count = 0;
    while (count < this.#reads.length && this.#reads[count]!.round <= round) count++;
    for (const read of this.#reads.splice(0, count)) read.done(index);
  }

  /** Fails all pending reads. Called when this node loses leadership. */
  fail(): void {
    for (const read of this.#reads.splice(0)) read.done(-1);
  }
}
