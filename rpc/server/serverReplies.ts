import type { Connection } from "../connection/connection.js";
import { headersFlag, writeStatus, type FrameLimits } from "../frames/framing.js";
import { type MetadataFields } from "../metadata.js";
import type { CallRunner } from "./callRunner.js";
import { checkMetadata, fitRejection } from "./replyLimits.js";
import type { ServerCall } from "./serverCall.js";
import { unsendable } from "./serverErrors.js";
import { RpcStatus, type RpcError } from "../status.js";

/** Reply size estimate until the connection has sent its first reply. */
const replyBytesGuess = 1024 * 1024;

/** Writes the final reply of each call on a connection. */
export class ServerReplies {
  readonly #connection: Connection;
  readonly #limits: FrameLimits;
  readonly #runner: CallRunner;
  /** Reply size estimate; -1 before the first reply. */
  #replyBytes = -1;

  constructor(connection: Connection, limits: FrameLimits, runner: CallRunner) {
    this.#connection = connection;
    this.#limits = limits;
    this.#runner = runner;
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
      const trailers = checkMetadata(
        controller.trailingMetadataFields,
        this.#limits.maxHeaderBytes,
      );
      this.sendHeaders(call, false);
      const writer = this.#connection.open(alone);
      this.noteSize(call.offered.framer.write(writer, callId, trailers, response, this.#limits));
    } catch (error) {
      this.setBroken(call, error);
      this.writeStatus(call);
    }
  }

  setBroken(call: ServerCall, error: unknown): void {
    call.controller.setThrown(unsendable(error));
    this.#runner.report(call, error);
  }

  /**
   * Sends the reply metadata, unless that has happened. Empty metadata needs no frame unless the handler asked for it.
   * @throws RpcError if it exceeds a limit.
   */
  sendHeaders(call: ServerCall, evenIfEmpty: boolean): void {
    const headers = call.takeHeaders(this.#limits.maxHeaderBytes);
    if (evenIfEmpty || headers.length > 0) this.#writeHeaders(call, headers);
  }

  #writeHeaders({ callId }: ServerCall, metadata: MetadataFields): void {
    const frame = { status: RpcStatus.OK, errorText: "", metadata, flags: headersFlag };
    writeStatus(this.#connection.open(), callId, frame);
  }

  /** Sends a call's error status, or a stream's final status. */
  writeStatus(call: ServerCall): void {
    const ending = call.getEnding(this.#limits.maxHeaderBytes, this.#runner);
    if (ending.headers.length > 0) this.#writeHeaders(call, ending.headers);
    writeStatus(this.#connection.open(), call.callId, ending);
  }

  /** Rejects a request without invoking a handler. */
  reject(callId: number, error: RpcError, flags: number): void {
    const ending = fitRejection(error, this.#limits.maxHeaderBytes);
    writeStatus(this.#connection.open(), callId, { ...ending, flags });
  }
}
