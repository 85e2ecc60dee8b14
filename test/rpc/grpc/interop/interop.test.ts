import { compressionGzip, createGrpcTransport } from "@connectrpc/connect-node";
import { compressionAlgorithms } from "@grpc/grpc-js";
import { describe, expect, test } from "vitest";
import type { RpcChannel, RpcService } from "../../../../rpc/index.js";
import {
  openGrpcJsChannel,
  serveWithConnectNode,
  serveWithGrpcJs,
  openConnectNodeChannel,
} from "../peers.js";
import { openGrpcChannel, startGrpc } from "../support.js";
import { createInteropClient, interopCases } from "./cases.js";
import { InteropService } from "./service.js";

const gzipByDefault = { "grpc.default_compression_algorithm": compressionAlgorithms.gzip };

const clients = {
  GrpcChannel: (port, gzip) => openGrpcChannel(port, { compression: gzip ? "gzip" : undefined }),
  "grpc-js": (port, gzip) => openGrpcJsChannel(port, gzip ? gzipByDefault : {}),
  "connect-node": (port, gzip) =>
    openConnectNodeChannel(port, (options) =>
      createGrpcTransport({ ...options, ...(gzip && { sendCompression: compressionGzip }) }),
    ),
} satisfies Record<string, (port: number, gzip: boolean) => RpcChannel>;

const servers = {
  GrpcServer: async (service) => (await startGrpc({}, service)).port,
  "grpc-js": serveWithGrpcJs,
  "connect-node": serveWithConnectNode,
} satisfies Record<string, (service: RpcService) => Promise<number>>;

describe.each([
  ["GrpcChannel", "GrpcServer"],
  ["GrpcChannel", "grpc-js"],
  ["GrpcChannel", "connect-node"],
  ["grpc-js", "GrpcServer"],
  ["connect-node", "GrpcServer"],
] as const)("%s calls %s", (client, server) => {
  test.each(Object.entries(interopCases))("%s", async (_, run) => {
    const port = await servers[server](new InteropService());
    const interopClient = createInteropClient((gzip) => clients[client](port, gzip));
    await expect(run(interopClient)).resolves.toBeUndefined();
  });
});
