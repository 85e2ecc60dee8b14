import { getErrorMessage } from "../../lib/errors.js";
import { RpcError, RpcStatus } from "../api/status.js";
import type { Connection } from "../connection/connection.js";
import {
  endFlag,
  messageFlag,
  defaultStreamWindowBytes,
  writeControl,
  type FrameLimits,
} from "../frames/framing.js";
import { noFields } from "../api/metadata.js";
import type { RpcOptions } from "../options.js";
import { OutputBackpressure, type DrainWaiter } from "../streams/outputBackpressure.js";
import { StreamSender, type StreamSenderOwner } from "../streams/streamSender.js";
import { IteratedMessages } from "../streams/streamSource.js";
import type { ClientCall } from "./clientCall.js";

/** Sends the request streams of a connection's client-streaming calls. */
export class RequestSender implements StreamSenderOwner<ClientCall> {
  readonly #connection: Connection;
  readonly #limits: FrameLimits;
  readonly #backpressure: OutputBackpressure;
  readonly #onFailed: (call: ClientCall) => void;

  /** `onFailed` is called when a call fails because a request can't be read or sent. */
  constructor(
    connection: Connection,
    options: RpcOptions,
    limits: FrameLimits,
    onFailed: (call: ClientCall) => void,
  ) {
    this.#connection = connection;
    this.#limits = limits;
    this.#backpressure = new OutputBackpressure(connection, options);
    this.#onFailed = onFailed;
  }

  /** Starts streaming once the call's opening frame is queued. No-op for single-request calls. */
  begin(call: ClientCall): void {
    const requests = call.stream?.requests;
    if (call.stream === null || requests === null || requests === undefined) return;
    const sender = new StreamSender(this, call, defaultStreamWindowBytes);
    call.stream.sender = sender;
    sender.start(
      new IteratedMessages(
        () => requests,
        (thrown) => {
          requests.commit();
          if (thrown instanceof RpcError) call.failWith(thrown, false);
          else
            call.fail(
              `failed to read request stream: ${getErrorMessage(thrown)}`,
              RpcStatus.INTERNAL,
              false,
              thrown,
            );
          this.#onFailed(call);
        },
      ),
    );
  }

  hasCapacity(sender: DrainWaiter): boolean {
    return this.#backpressure.canSend(sender);
  }

  sendMessage(call: ClientCall, message: unknown): number {
    const { messages } = call.kind;
    if (call.ended || messages === null) return -1;
    try {
      const writer = this.#connection.open();
      const { position } = this.#connection;
      const size = messages.write(writer, message, call.id, 0, noFields, this.#limits, messageFlag);
      // The application may reuse its buffer once the next request is pulled.
      if (messages.borrowsFields)
        this.#connection.copyBorrowed(position, this.#connection.position);
      return size;
    } catch (error) {
      call.failWith(error, false);
      this.#onFailed(call);
      return -1;
    }
  }

  onSourceEnded(call: ClientCall): void {
    if (!call.ended) writeControl(this.#connection.open(), call.id, endFlag);
  }
}
