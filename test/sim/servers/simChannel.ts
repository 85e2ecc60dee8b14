import type { ServerChannel } from "../../../clerk/raftServerRpcUtil.js";
import { copyBytes } from "../../../lib/freshBytes.js";
import type { PeerChannel } from "../../../raft/raftRpcUtil/raftRpcUtil.js";
import { ByteWriter } from "../../../rpc/byteWriter.js";
import type { MprpcController } from "../../../rpc/mprpcController.js";
import type { MethodDescriptor, StreamFlow, StreamSink } from "../../../rpc/service.js";
import { RpcStatus, type ErrorDetail } from "../../../rpc/status.js";
import type { VirtualClock } from "../../support/virtualClock.js";
import type { SimNetwork } from "../network.js";

/** Responds with an encoded reply, or with a status if `reply` is null. */
export type Respond = (
  reply: Uint8Array | null,
  status: RpcStatus,
  text: string,
  details?: readonly ErrorDetail[],
) => void;

/** Receives requests; returns false if the process is down. */
export type Listener = (method: MethodDescriptor, request: Uint8Array, respond: Respond) => boolean;

export interface SimChannelOptions {
  readonly clock: VirtualClock;
  readonly network: SimNetwork;
  /** Network endpoints of the client and the server. */
  readonly from: number;
  readonly to: number;
  readonly listener: Listener;
  /** Runs a task in the client's process, unless it has exited. */
  readonly inClient: (task: () => void) => void;
  /** Starts a streaming call. If omitted, streams are unsupported. */
  readonly callStream?: (call: StreamCall) => StreamFlow;
  readonly timeoutMs: number;
  /** Returns the server's incarnation number. A change means that the connection was lost. */
  readonly getServerIncarnation?: () => number;
  /** Whether `reply` indicates that the request was not executed. */
  readonly isRejection?: (reply: unknown) => boolean;
}

/** The arguments of `RpcChannel.callStream`. */
export interface StreamCall {
  readonly method: MethodDescriptor;
  readonly controller: MprpcController;
  readonly request: unknown;
  readonly sink: StreamSink<never>;
}

const writer = new ByteWriter();

/** Encodes `message` into a new buffer. */
export function encoded<T>(codec: MethodDescriptor<T>["request"], message: T): Uint8Array {
  writer.reset();
  codec.encode(message, writer);
  return copyBytes(writer.view());
}

/**
 * Replaces `MprpcChannel` in simulations without sockets. Messages use the real wire encoding. Unlike TCP, the network
 * may duplicate or reorder requests.
 */
export class SimChannel implements PeerChannel, ServerChannel {
  onConnectionLost: () => void = () => {};
  onConnectFailed: () => void = () => {};
  onConnected: () => void = () => {};
  /** Called when the connection is refused because the server is down. */
  onRefused: () => void = () => {};
  readonly #options: SimChannelOptions;
  #isClosed = false;
  /** The server's incarnation at its last reply, or null if disconnected. */
  #incarnation: number | undefined | null = null;

  constructor(options: SimChannelOptions) {
    this.#options = options;
  }

  /** Undefined while disconnected, which includes the time after a server restart. */
  get protocolVersion(): 2 | undefined {
    return this.#incarnation === this.#options.getServerIncarnation?.() ? 2 : undefined;
  }

  callMethod<Req, Res>(
    method: MethodDescriptor<Req, Res>,
    controller: MprpcController,
    request: Req,
    done: (response: Res | null) => void,
  ): void {
    const { clock, network, from, to, listener, timeoutMs, isRejection } = this.#options;
    let isOver = false;
    const end = (task: () => void): void =>
      this.#options.inClient(() => {
        if (isOver) return;
        isOver = true;
        cancelTimeout();
        // Like a real channel, a closed one still completes its calls.
        if (this.#isClosed) fail(RpcStatus.CANCELLED, "the channel was closed");
        else task();
      });
    const fail = (status: RpcStatus, text: string, details?: readonly ErrorDetail[]): void => {
      controller.setFailed(text, status, undefined, details);
      done(null);
    };
    const cancelTimeout = clock.after(controller.timeoutMs ?? timeoutMs, () =>
      end(() => fail(RpcStatus.DEADLINE_EXCEEDED, "deadline exceeded")),
    );
    const respond: Respond = (reply, status, text, details) => {
      // Record the incarnation at send time, so that a late reply is not attributed to a restarted server.
      const incarnation = this.#options.getServerIncarnation?.();
      network.send(to, from, () =>
        end(() => {
          if (incarnation !== this.#incarnation) this.onConnected();
          this.#incarnation = incarnation;
          const response = reply === null ? null : method.response.decode(reply);
          // One copy of the request was rejected, but another may have been executed.
          if (copies > 1 && (response === null || isRejection?.(response) === true))
            fail(RpcStatus.UNAVAILABLE, text);
          else if (response === null) fail(status, text, details);
          else done(response);
        }),
      );
    };
    const bytes = encoded(method.request, request);
    const copies = network.send(from, to, () => {
      if (listener(method, bytes, respond)) return;
      network.send(to, from, () => end(() => this.#rejected(controller, done)));
    });
  }

  notify<Req, Res>(method: MethodDescriptor<Req, Res>, request: Req): void {
    const { network, from, to, listener } = this.#options;
    const bytes = encoded(method.request, request);
    network.send(from, to, () => void listener(method, bytes, () => {}));
  }

  callStream<Req, Res>(
    method: MethodDescriptor<Req, Res>,
    controller: MprpcController,
    request: Req,
    sink: StreamSink<Res>,
  ): StreamFlow {
    const { callStream } = this.#options;
    if (callStream !== undefined) return callStream({ method, controller, request, sink });
    controller.setFailed("streaming calls are not supported", RpcStatus.UNIMPLEMENTED);
    this.#options.clock.after(0, () => this.#options.inClient(() => sink.onEnd()));
    return { grant: () => {} };
  }

  connectNow(): void {}

  get isClosed(): boolean {
    return this.#isClosed;
  }

  close(): void {
    this.#isClosed = true;
  }

  #rejected(controller: MprpcController, done: (response: null) => void): void {
    this.#incarnation = null;
    // Do not report `notSent`: a duplicate of the request may have reached the server before it went down.
    controller.setFailed("connection refused", RpcStatus.UNAVAILABLE);
    done(null);
    this.onRefused();
  }
}
