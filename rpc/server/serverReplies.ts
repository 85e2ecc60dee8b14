import type { Connection } from "../connection/connection.js";
import { writeStatus, type FrameLimits } from "../frames/framing.js";
import { noFields, type MetadataFields } from "../api/metadata.js";
import type { ServerCall } from "./serverCall.js";
import { unsendable } from "./serverErrors.js";
import type { RpcError } from "../api/status.js";

/** Reply size estimate until the connection has sent its first reply. */
const replyBytesGuess = 1024 * 1024;

/** Writes the final reply of each call on a connection. */
export class ServerReplies {
  readonly #connection: Connection;
  readonly #limits: FrameLimits;
  readonly #onBroken: (call: ServerCall, error: unknown) => void;
  /** Reply size estimate; -1 before the first reply. */
  #replyBytes = -1;

  /** `onBroken` is called when a reply can't be sent. */
  constructor(
    connection: Connection,
    limits: FrameLimits,
    onBroken: (call: ServerCall, error: unknown) => void,
  ) {
    this.#connection = connection;
    this.#limits = limits;
    this.#onBroken = onBroken;
  }

  /** Estimated size of the next reply: a slowly decaying maximum of past sizes. */
  get replyBytes(): number {
    return this.#replyBytes < 0 ? replyBytesGuess : this.#replyBytes;
  }

  /** Like `replyBytes`, but 0 before the first reply, so slow calls are not assumed to be large. */
  get replyBytesSeen(): number {
    return Math.max(0, this.#replyBytes);
  }

  noteSize(bytes: number): void {
    this.#replyBytes = Math.max(bytes, this.#replyBytes - (this.#replyBytes >> 3));
  }

  /** Sends the handler's response. `alone` is true if no other call is in flight on this connection. */
  sendReply(call: ServerCall, response: unknown, alone: boolean): void {
    const { controller, callId } = call;
    if (controller.failed() || call.streamsReplies) {
      this.writeStatus(call);
      return;
    }
    try {
      const writer = this.#connection.open(alone);
      const { framer } = call.offered;
      const { replyMetadataFields: replyMetadata } = controller;
      this.noteSize(framer.write(writer, callId, replyMetadata, response, this.#limits));
    } catch (error) {
      this.setBroken(call, error);
      this.#append(call, noFields);
    }
  }

  setBroken(call: ServerCall, error: unknown): void {
    call.controller.setThrown(unsendable(error));
    this.#onBroken(call, error);
  }

  /** Sends a call's error status, or a stream's final status. */
  writeStatus(call: ServerCall): void {
    try {
      this.#append(call, getFinalMetadata(call));
    } catch (error) {
      this.setBroken(call, error);
      this.#append(call, noFields);
    }
  }

  #append(call: ServerCall, metadata: MetadataFields): void {
    const { controller } = call;
    const { status, details } = controller;
    const outcome = { status, errorText: controller.errorText(), metadata, details };
    writeStatus(this.#connection.open(), call.callId, outcome, this.#limits);
  }

  /** Rejects a request without invoking a handler. */
  reject(callId: number, error: RpcError, flags: number): void {
    const outcome = { status: error.status, errorText: error.message, flags };
    writeStatus(this.#connection.open(), callId, outcome, this.#limits);
  }
}

/** Returns the metadata for a call's final frame, which is also its first if the stream had no messages. */
function getFinalMetadata({ controller, stream }: ServerCall): MetadataFields {
  const { replyMetadataFields: replyMetadata, trailingMetadataFields: trailingMetadata } =
    controller;
  const replies = stream === null ? null : stream.replies;
  if (replies === null) return replyMetadata;
  return replies.begun ? trailingMetadata : [...replyMetadata, ...trailingMetadata];
}
