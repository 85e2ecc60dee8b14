import type { MethodDescriptor, RpcChannel, StreamFlow, StreamSink } from "../rpc/api/service.js";
import type { MprpcController } from "../rpc/mprpcController.js";
import { traceChannel } from "../rpc/tracing.js";
import type { ServerChannel } from "./raftServerRpcUtil.js";

type NodeChannel = ServerChannel & RpcChannel;

interface Connection {
  readonly channel: ServerChannel;
  /** Makes the calls over `channel`. */
  readonly calls: Pick<RpcChannel, "callMethod" | "callStream">;
  /** How many are open. */
  streams: number;
}

/**
 * The connections to one node. The first one is for all calls, and for as many watches as a connection can have.
 * Further watches get connections of their own: otherwise they could not begin until others end.
 */
export class NodeChannels implements ServerChannel {
  readonly #connect: () => NodeChannel;
  #maxStreams: number;
  readonly #first: Connection;
  readonly #all: Connection[];

  /**
   * @param connect makes further channels to the same node.
   * @param maxStreams how many streams each of them can have.
   */
  constructor(first: NodeChannel, connect: () => NodeChannel, maxStreams: number) {
    this.#connect = connect;
    // With 0, no connection would ever have room.
    this.#maxStreams = Math.max(1, maxStreams);
    this.#first = connectionOf(first);
    this.#all = [this.#first];
  }

  get revision(): 1 | 2 | undefined {
    return this.#first.channel.revision;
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
    const connection = this.#withRoom();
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
    // A closed channel refuses further watches, and no new one is made for them.
    this.#maxStreams = Infinity;
    for (const { channel } of this.#all) channel.close();
  }

  #withRoom(): Connection {
    const found = this.#all.find(({ streams }) => streams < this.#maxStreams);
    if (found !== undefined) return found;
    const connection = connectionOf(this.#connect());
    this.#all.push(connection);
    return connection;
  }
}

function connectionOf(channel: NodeChannel): Connection {
  return { channel, calls: traceChannel(channel), streams: 0 };
}
