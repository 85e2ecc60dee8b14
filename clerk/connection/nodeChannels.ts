import type { MprpcController } from "../../rpc/mprpcController.js";
import type { MethodDescriptor, RpcChannel, StreamFlow, StreamSink } from "../../rpc/service.js";
import { traceOwnChannel } from "../../rpc/tracing.js";
import type { ServerChannel } from "../raftServerRpcUtil.js";

type NodeChannel = ServerChannel & RpcChannel;

interface Connection {
  readonly channel: ServerChannel;
  /** `channel`, wrapped for tracing. */
  readonly calls: Pick<RpcChannel, "callMethod" | "callStream">;
  /** Number of open streams. */
  streams: number;
}

/**
 * Connection pool for one node. The first connection carries all unary calls, and watches up to the stream limit.
 * Additional watches open further connections, because they would otherwise block until another watch closes.
 */
export class NodeChannels implements ServerChannel {
  readonly #connect: () => NodeChannel;
  #maxStreams: number;
  readonly #first: Connection;
  readonly #all: Connection[];

  /**
   * @param connect creates an additional channel to the same node.
   * @param maxStreams maximum number of streams per channel.
   */
  constructor(first: NodeChannel, connect: () => NodeChannel, maxStreams: number) {
    this.#connect = connect;
    // With a limit of 0, no connection could ever accept a stream.
    this.#maxStreams = Math.max(1, maxStreams);
    this.#first = createConnection(first);
    this.#all = [this.#first];
  }

  get protocolVersion(): 1 | 2 | undefined {
    return this.#first.channel.protocolVersion;
  }

  set onConnected(onConnected: () => void) {
    this.#first.channel.onConnected = onConnected;
  }

  callMethod<Req, Res>(
    method: MethodDescriptor<Req, Res>,
    controller: MprpcController,
    request: Req,
    done: (response: Res | null) => void,
  ): void {
    this.#first.calls.callMethod(method, controller, request, done);
  }

  callStream<Req, Res>(
    method: MethodDescriptor<Req, Res>,
    controller: MprpcController,
    request: Req,
    sink: StreamSink<Res>,
  ): StreamFlow {
    const connection = this.#pickConnection();
    connection.streams++;
    return connection.calls.callStream(method, controller, request, {
      onMessage: (message, cost) => sink.onMessage(message, cost),
      onEnd() {
        connection.streams--;
        sink.onEnd();
      },
    });
  }

  close(): void {
    // Route later watches to a closed channel, which rejects them, instead of opening a new one.
    this.#maxStreams = Infinity;
    for (const { channel } of this.#all) channel.close();
  }

  #pickConnection(): Connection {
    const found = this.#all.find(({ streams }) => streams < this.#maxStreams);
    if (found !== undefined) return found;
    const connection = createConnection(this.#connect());
    this.#all.push(connection);
    return connection;
  }
}

function createConnection(channel: NodeChannel): Connection {
  return { channel, calls: traceOwnChannel(channel), streams: 0 };
}
