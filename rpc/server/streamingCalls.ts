import type { Connection } from "../connection/connection.js";
import {
  moreFlag,
  replyCreditFlag,
  maxStreamCredit,
  defaultStreamWindowBytes,
  writeReplyControl,
  type FrameLimits,
} from "../frames/framing.js";
import type { RpcOptions } from "../options.js";
import type { CallRunner } from "./callRunner.js";
import type { IncomingRequests } from "./incomingRequests.js";
import type { RegisteredMethod } from "./methodTable.js";
import { noFields } from "../metadata.js";
import type { ServerReplies } from "./serverReplies.js";
import { oneWayId, v1Id, type ServerCall } from "./serverCall.js";
import { streamsReplies, streamsRequests } from "../service.js";
import { RpcError, RpcStatus } from "../status.js";
import { ReceiveWindow } from "../streams/receiveWindow.js";
import { OutputBackpressure, type DrainWaiter } from "../streams/outputBackpressure.js";
import { StreamSender, type StreamSenderOwner } from "../streams/streamSender.js";

export interface StreamingCallsOwner {
  readonly options: RpcOptions;
  readonly replyLimits: FrameLimits;
  readonly runner: CallRunner;
  readonly replies: ServerReplies;
}

/** The streaming calls of one connection. */
export class StreamingCalls implements StreamSenderOwner<ServerCall> {
  readonly #connection: Connection;
  readonly #owner: StreamingCallsOwner;
  readonly #backpressure: OutputBackpressure;
  readonly #calls = new Map<number, ServerCall>();

  constructor(connection: Connection, owner: StreamingCallsOwner) {
    this.#connection = connection;
    this.#owner = owner;
    this.#backpressure = new OutputBackpressure(connection, owner.options);
  }

  /** Returns the error that prevents opening a stream, or null. `credit` is the request's initial window. */
  checkRequest(offered: RegisteredMethod, callId: number, credit: number): RpcError | null {
    const { serviceName, name } = offered.method;
    const method = `${serviceName}.${name}`;
    if (callId === v1Id)
      return new RpcError(RpcStatus.UNIMPLEMENTED, `${method} requires protocol v2`);
    if (callId === oneWayId)
      return new RpcError(
        RpcStatus.INVALID_ARGUMENT,
        `${method} is a streaming method and cannot be called one-way`,
      );
    return credit > maxStreamCredit ? creditOverflow() : null;
  }

  /** Sets up the stream of `call`. `credit` is the initial window for its replies. */
  add(call: ServerCall, credit: number): void {
    const { callId, offered } = call;
    const { method } = offered;
    this.#calls.set(callId, call);
    const grant = (bytes: number): void => {
      if (!call.replied) writeReplyControl(this.#connection.open(), callId, replyCreditFlag, bytes);
    };
    const window = credit === 0 ? defaultStreamWindowBytes : credit;
    call.stream = {
      requests: streamsRequests(method) ? this.#requests(call, grant) : null,
      replies: streamsReplies(method) ? new StreamSender(this, call, window) : null,
    };
  }

  #requests(call: ServerCall, grant: (bytes: number) => void): IncomingRequests {
    const { streamWindowBytes } = this.#owner.options;
    // Clients start with the default window, so grant any excess explicitly.
    const window = new ReceiveWindow(Math.max(streamWindowBytes, defaultStreamWindowBytes));
    const more = window.size - defaultStreamWindowBytes;
    if (more > 0) grant(more);
    return this.#owner.runner.createRequests(call, {
      receive: (bytes) => {
        const cost = window.receive(bytes);
        if (cost >= 0) return cost;
        return new RpcError(RpcStatus.INVALID_ARGUMENT, "client exceeded its flow-control credit");
      },
      take: (cost) => {
        const due = window.take(cost);
        if (due > 0) grant(due);
      },
      checkDecoded: (bytes) => this.#owner.runner.checkStreamBytes(bytes),
    });
  }

  remove(call: ServerCall): void {
    // A misbehaving client may have reused the ID for another stream.
    if (this.#calls.get(call.callId) === call) this.#calls.delete(call.callId);
    const replies = call.stream?.replies;
    if (replies) this.#backpressure.remove(replies);
  }

  /** Returns the open stream with this ID, or null. */
  find(callId: number): ServerCall | null {
    return this.#calls.get(callId) ?? null;
  }

  hasCapacity(sender: DrainWaiter): boolean {
    return this.#backpressure.canSend(sender);
  }

  sendMessage(call: ServerCall, message: unknown): number {
    const { offered, callId } = call;
    const { replyLimits, replies, runner } = this.#owner;
    try {
      replies.sendHeaders(call, false);
      const writer = this.#connection.open();
      return offered.framer.write(writer, callId, noFields, message, replyLimits, moreFlag);
    } catch (error) {
      replies.setBroken(call, error);
      runner.endEarly(call);
      return -1;
    }
  }

  onSourceEnded(call: ServerCall): void {
    call.done(null);
  }
}

/** Creates the error for a client that grants more than `maxStreamCredit`. */
export function creditOverflow(): RpcError {
  return new RpcError(RpcStatus.INVALID_ARGUMENT, `stream credit exceeds ${maxStreamCredit} bytes`);
}
