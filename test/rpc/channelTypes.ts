import { GrpcServer } from "../../rpc/grpc/index.js";
import {
  interceptChannel,
  type Interceptor,
  type RpcChannel,
  type RpcProviderOptions,
} from "../../rpc/index.js";
import { openGrpcJsChannel } from "./grpc/peers.js";
import { Upload } from "./requestSupport.js";
import { Feed } from "./streamSupport.js";
import { closeLater, openChannel, serve } from "./support.js";

const waitFirst: Interceptor = (next) => async (call) => next(await Promise.resolve(call));

type Open = (ports: { readonly mprpc: number; readonly grpc: number }) => RpcChannel;

/** This package's channels, for tests of the client. */
export const channelTypes = Object.entries<Open>({
  MprpcChannel: ({ mprpc }) => openChannel(mprpc),
  interceptChannel: ({ mprpc }) => interceptChannel(openChannel(mprpc), waitFirst),
});

export const grpcJsType: [string, Open] = ["grpc-js", ({ grpc }) => openGrpcJsChannel(grpc)];

/** For tests of the server. */
export const clientTypes = [...channelTypes, grpcJsType];

/** Serves methods of all four kinds, and opens a channel that has not connected yet. */
export async function startAllKinds(open: Open, options: RpcProviderOptions = {}) {
  const [feed, upload] = [new Feed(), new Upload()];
  const { provider, port } = await serve([feed, upload], options);
  const server = new GrpcServer(provider);
  closeLater(() => server.close(0));
  const channel = open({ mprpc: port, grpc: (await server.listen("127.0.0.1", 0)).port });
  return { feed, upload, channel };
}
