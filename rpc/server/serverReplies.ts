import type { Connection } from "../connection/connection.js";
import { writeStatus, type FrameLimits } from "../frames/framing.js";
import { noMetadata, type Metadata } from "../mprpcController.js";
import type { ServerCall } from "./serverCall.js";
import { unsendable } from "./serverErrors.js";
import type { RpcError } from "../api/status.js";

/** Reply size estimate until the connection has sent its first reply. */
const replyBytesGuess = 1024 * 1024;

/** Writes the last reply of each call on one connection. */
export class ServerReplies {
  readonly #connection: Connection;
  readonly #limits: FrameLimits;
  readonly #onBroken: (call: ServerCall, error: unknown) => void;
  /** -1 before the first reply. */
  #replyBytes = -1;

  /** `onBroken` is told of replies that can't be sent. */
  constructor(
    connection: Connection,
    limits: FrameLimits,
    onBroken: (call: ServerCall, error: unknown) => void,
  ) {
    this.#connection = connection;
    this.#limits = limits;
    this.#onBroken = onBroken;
  }

  /** An estimate of the next reply's size: the largest one so far, slowly decreasing. */
  get replyBytes(): number {
    return this.#replyBytes < 0 ? replyBytesGuess : this.#replyBytes;
  }

  /** As `replyBytes`, but 0 before the first reply, so that slow calls don't look large. */
  get replyBytesSeen(): number {
    return Math.max(0, this.#replyBytes);
  }

  noteSize(bytes: number): void {
    this.#replyBytes = Math.max(bytes, this.#replyBytes - (this.#replyBytes >> 3));
  }

  /** Sends what the handler answered. `alone`: no other call is running on this connection. */
  answer(call: ServerCall, response: unknown, alone: boolean): void {
    const { controller, callId } = call;
    if (controller.failed() || call.streamsReplies) {
      this.writeStatus(call);
      return;
    }
    try {
      const writer = this.#connection.open(alone);
      const { framer } = call.offered;
      const { replyMetadata } = controller;
      this.noteSize(framer.write(writer, callId, replyMetadata, response, this.#limits));
    } catch (error) {
      this.setBroken(call, error);
      this.#append(call, noMetadata);
    }
  }

  setBroken(call: ServerCall, error: unknown): void {
    call.controller.setThrown(unsendable(error));
    this.#onBroken(call, error);
  }

  /** Sends how a call failed, or how a stream ended. */
  writeStatus(call: ServerCall): void {
    try {
      this.#append(call, lastMetadataOf(call));
    } catch (error) {
      this.setBroken(call, error);
      this.#append(call, noMetadata);
    }
  }

  #append(call: ServerCall, metadata: Metadata): void {
    const { controller } = call;
    const { status, details } = controller;
    const outcome = { status, errorText: controller.errorText(), metadata, details };
    writeStatus(this.#connection.open(), call.callId, outcome, this.#limits);
  }

  /** Answers a request that no handler will see. */
  refuse(callId: number, error: RpcError, flags: number): void {
    const outcome = { status: error.status, errorText: error.message, flags };
    writeStatus(this.#connection.open(), callId, outcome, this.#limits);
  }
}

/** The metadata of a call's last frame, which is also the first if a stream has no messages. */
function lastMetadataOf({ controller, stream }: ServerCall): Metadata {
  const { replyMetadata, trailingMetadata } = controller;
  const replies = stream === null ? null : stream.replies;
  if (replies === null) return replyMetadata;
  return replies.begun ? trailingMetadata : [...replyMetadata, ...trailingMetadata];
}
