/** The interface between watches and their consumers. */

import { Outcome, type WatchEvent, type WatchReply } from "../../proto/keyValue.js";
import {
  watchMethod,
  watchReplyCodec,
  writeEventPart,
  type WatchReplyInit,
} from "../../proto/keyValueCodecs.js";
import type { ByteWriter } from "../../rpc/byteWriter.js";
import type { MprpcController } from "../../rpc/mprpcController.js";
import type { Codec, MethodDescriptor, StreamSource } from "../../rpc/service.js";
import { RpcError, RpcStatus } from "../../rpc/status.js";
import { CallbackOutput, toAsyncIterable } from "../../rpc/streamSource.js";

/** A front end's encoding of events. An event is encoded once for all watchers that use the same format. */
export interface EventFormat {
  /** Unique among formats. */
  readonly name: string;
  /** Appends one event. Its keys and values are borrowed. */
  write(event: WatchEvent, writer: ByteWriter): void;
}

/** What a front end decides about a watch, in addition to its `WatchRequest`. */
export interface WatchOptions {
  readonly format: EventFormat;
  readonly omitsPuts: boolean;
  readonly omitsDeletes: boolean;
  /** With `previous`, a watch may start at the compacted revision, whose events then lack previous values. */
  readonly omitsCompacted: boolean;
  /** A large revision may span several replies. Otherwise it is held in memory until it is complete. */
  readonly allowsFragments: boolean;
  /** Send a reply without events every few seconds. */
  readonly reportsProgress: boolean;
  /** Also send one after heavy writes, and when the watch has caught up with the history, unless its last event has the same revision. */
  readonly reportsCatchUp: boolean;
  /** Fail with UNAVAILABLE if the node has no leader for a few seconds. */
  readonly requiresLeader: boolean;
  /** Wait indefinitely for the node to load its state and to reach the start revision. */
  readonly waitsForStart: boolean;
}

export const nativeWatchOptions: WatchOptions = {
  format: { name: "native", write: writeEventPart },
  omitsPuts: false,
  omitsDeletes: false,
  omitsCompacted: false,
  allowsFragments: true,
  reportsProgress: true,
  reportsCatchUp: true,
  requiresLeader: true,
  waitsForStart: false,
};

/**
 * What a watch sends: a `WatchReply` whose events are in the watch's format. Unless backpressure delays it, the first
 * reply has no events, and its revision is the one after which the watch starts.
 */
export interface EncodedReply
  extends Omit<WatchReply, "events" | "result">, Pick<WatchReplyInit, "result"> {
  /** Each buffer holds whole events. Buffers are shared between watchers and must not be modified. */
  readonly events: readonly Uint8Array[];
}

const encodedReplyCodec: Codec<WatchReply, EncodedReply> = {
  encode({ outcome, revision, events, history, fragment, result }, writer) {
    watchReplyCodec.encode({ outcome, revision, history, fragment, result }, writer);
    for (const encoded of events) writer.borrowRaw(encoded);
  },
  decode: (bytes) => watchReplyCodec.decode(bytes),
};

/** The `KeyValue.Watch` method descriptor, with pre-encoded replies. */
export const encodedWatchMethod: MethodDescriptor = { ...watchMethod, response: encodedReplyCodec };

/**
 * Yields the events of each reply of a watch that was opened with `controller` and the native format. Returns if the watch's revision
 * is compacted or in the future; the caller must then read the keys again.
 * @throws RpcError if the watch fails or `controller` is canceled.
 */
export async function* readEvents(
  watch: StreamSource,
  controller: MprpcController,
): AsyncGenerator<WatchEvent[], void, undefined> {
  for await (const reply of await toAsyncIterable(watch, controller)) {
    const { outcome, events } = reply as EncodedReply;
    if (outcome !== Outcome.ok) return;
    if (events.length > 0)
      yield events.flatMap((encoded) => watchReplyCodec.decode(encoded).events);
  }
  throw getFailure(controller);
}

/** Like `readEvents`, but resolves to the revision of the first reply with events, or to 0 if `readEvents` would end. */
export function awaitEvent(watch: StreamSource, controller: MprpcController): Promise<number> {
  return new Promise((resolve, reject) => {
    const { abortSignal } = controller;
    const stop = (): void => watch.onStopped();
    let found: number | undefined;
    const send = (reply: unknown): void => {
      const { outcome, events, revision } = reply as EncodedReply;
      if (outcome === Outcome.ok && events.length === 0) return;
      found = outcome === Outcome.ok ? revision : 0;
      stop();
    };
    const end = (): void => {
      abortSignal.removeEventListener("abort", stop);
      if (found === undefined) reject(getFailure(controller));
      else resolve(found);
    };
    abortSignal.addEventListener("abort", stop);
    watch.start(new CallbackOutput(() => true, send, end));
    if (abortSignal.aborted) stop();
  });
}

function getFailure(controller: MprpcController): RpcError {
  if (controller.failed()) return controller.error();
  return new RpcError(RpcStatus.CANCELLED, "wait canceled by client");
}
