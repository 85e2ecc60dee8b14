import type { Socket } from "node:net";
import { checkOptionNames, toOptionNames, type OptionNames } from "../lib/optionNames.js";
import type { MethodDescriptor } from "./service.js";
import { RpcStatus } from "./status.js";
import {
  Channel,
  deadlinePassedText,
  type ChannelConnectionOwner,
  type ChannelOptions,
  type SeveralAddresses,
} from "./client/channel.js";
import { ClientConnection } from "./client/clientConnection.js";
import type { ServerAddress } from "./client/dial.js";
import { MprpcController, type CallOptions } from "./mprpcController.js";
import { rpcDefaults } from "./options.js";
import { EncodedMessage } from "./encodedMessage.js";

export type { ChannelOptions, ChannelState, SeveralAddresses } from "./client/channel.js";

/** The server's address, as `host` and `port` or as `addresses`, and how to connect to it. */
export type MprpcChannelOptions = ChannelOptions & (ServerAddress | SeveralAddresses);

export const channelOptionNames: OptionNames<ChannelOptions> = {
  tls: true,
  credentials: true,
  createSocket: true,
  ...toOptionNames(rpcDefaults),
};
/** `id`, `nodeId` and `line` are ignored, so that a node of `MprpcConfig` can be passed directly. */
const optionNames: OptionNames<ChannelOptions & ServerAddress & SeveralAddresses> &
  Record<"id" | "nodeId" | "line", true> = {
  host: true,
  port: true,
  addresses: true,
  ...channelOptionNames,
  id: true,
  nodeId: true,
  line: true,
};

/**
 * A client's channel to one mprpc server, like `MprpcChannel` in the C++ implementation. Pass it to a generated stub.
 * It multiplexes calls over one connection, reconnects on demand, and queues up to `maxQueuedCalls` calls. An idle
 * connection does not keep the process alive.
 */
export class MprpcChannel extends Channel<ClientConnection> {
  /**
   * Connects lazily, on the first call.
   * @throws RangeError for an invalid port, or an option that is out of range; TypeError for an unknown option.
   */
  constructor(options: MprpcChannelOptions) {
    checkOptionNames("MprpcChannel", options, optionNames);
    super(options);
  }

  protected createConnection(socket: Socket, owner: ChannelConnectionOwner): ClientConnection {
    return new ClientConnection(socket, owner);
  }

  /** The connected server's protocol version; undefined until its first reply. */
  get protocolVersion(): 1 | 2 | undefined {
    return this.connection?.protocolVersion;
  }

  /** Sends a one-way request if the server is known to support them, and otherwise an ordinary call. */
  override notify<Req, Res>(
    method: MethodDescriptor<Req, Res>,
    request: Req,
    options?: MprpcController | CallOptions,
  ): void {
    const controller = options instanceof MprpcController ? options : new MprpcController(options);
    const { connection } = this;
    // Protocol v1 has no one-way calls, and the version is unknown until the first reply.
    if (connection?.protocolVersion !== 2 || !connection.hasCapacity || this.hasQueuedCalls) {
      super.notify(method, request, controller);
    } else if (controller.isCanceled() || controller.signal?.aborted === true) {
      controller.setFailed("the client canceled the call", RpcStatus.CANCELLED);
      controller.notSent = true;
    } else if (controller.timeoutMs !== undefined && !(controller.timeoutMs > 0)) {
      controller.setFailed(deadlinePassedText, RpcStatus.DEADLINE_EXCEEDED);
      controller.notSent = true;
    } else {
      const { framer } = this.getKind(method);
      try {
        connection.notify(framer, controller, new EncodedMessage(method.request, request));
      } catch (error) {
        controller.setThrown(error);
        controller.notSent = true;
      }
    }
  }
}
